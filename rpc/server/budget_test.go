package server

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"time"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/internal/callstream"
)

// rawCall is a SubmitJobs as a client without retries sends it.
type rawCall struct {
	header  http.Header
	body    io.Reader
	length  int
	isHTTP2 bool
}

// send returns the status, headers and body of the answer as one text.
func (call rawCall) send(t *testing.T, c *cluster, token string) string {
	roots, err := rpc.Roots(c.ca.PEM())
	if err != nil {
		return err.Error()
	}
	transport := &http.Transport{TLSClientConfig: rpc.CheckingTLS(roots, rpc.RoleController, ""), ForceAttemptHTTP2: call.isHTTP2}
	defer transport.CloseIdleConnections()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://"+c.members[0].address+apiv1connect.JobServiceSubmitJobsProcedure, call.body)
	if err != nil {
		return err.Error()
	}
	request.ContentLength, request.Header = int64(call.length), call.header.Clone()
	request.Header.Set("Authorization", "Bearer "+token)
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return fmt.Sprint(response.Status, response.Header, string(text), response.Trailer, err)
}

func jsonHeader() http.Header { return http.Header{"Content-Type": {"application/json"}} }

func submissionWithScript(size int) []byte {
	return fmt.Appendf(nil, `{"validateOnly":true,"jobs":[{"spec":{"workDir":"/"},"scriptText":"#!/bin/sh\n#%s"}]}`, strings.Repeat("x", size))
}

func gzipped(t *testing.T, data []byte) []byte {
	var packed bytes.Buffer
	writer := gzip.NewWriter(&packed)
	if _, err := writer.Write(data); err != nil || writer.Close() != nil {
		t.Fatal(err)
	}
	return packed.Bytes()
}

func isOverShare(answer string) bool {
	return strings.Contains(answer, "as one user may have") && strings.Contains(answer, "Retry-After:[1]")
}

// useUpShare opens two requests of a user that take 24 MiB together and never arrive. The result ends them.
func useUpShare(t *testing.T, c *cluster, token string) (end func()) {
	var calls sync.WaitGroup
	var senders []*io.PipeWriter
	for range 2 {
		reader, writer := io.Pipe()
		senders = append(senders, writer)
		calls.Go(func() {
			rawCall{header: jsonHeader(), body: reader, length: 12<<20 + 16<<10, isHTTP2: true}.send(t, c, token)
		})
		// This exceeds the stream's window, so it returns only once the controller reads.
		if _, err := writer.Write(make([]byte, 2<<20)); err != nil {
			t.Fatal(err)
		}
	}
	return func() {
		for _, sender := range senders {
			sender.CloseWithError(iotest.ErrTimeout)
		}
		calls.Wait()
	}
}

func TestEveryEncodingOfALargeRequestIsChargedToItsUser(t *testing.T) {
	c := newCluster(t, 1)
	alice, bob := c.token(1000, "alice"), c.token(1001, "bob")
	large := submissionWithScript(1 << 20)
	packed := gzipped(t, large)
	framed := func(flag byte, message []byte) []byte {
		return append(binary.BigEndian.AppendUint32([]byte{flag}, uint32(len(message))), message...)
	}
	grpc := http.Header{"Content-Type": {"application/grpc+json"}, "Grpc-Encoding": {"gzip"}}
	manyMessages := `{"validateOnly":true,"jobs":[` + strings.Repeat("{},", 999) + `{}]}`
	defer useUpShare(t, c, alice)()
	for name, test := range map[string]struct {
		header             http.Header
		body               []byte
		isChunked, isHTTP2 bool
	}{
		"HTTP/1":          {header: jsonHeader(), body: large},
		"HTTP/2":          {header: jsonHeader(), body: large, isHTTP2: true},
		"chunked":         {header: jsonHeader(), body: large, isChunked: true},
		"compressed":      {header: http.Header{"Content-Type": {"application/json"}, "Content-Encoding": {"gzip"}}, body: packed},
		"gRPC":            {header: grpc, body: framed(0, large), isChunked: true, isHTTP2: true},
		"compressed gRPC": {header: grpc, body: framed(1, packed), isChunked: true, isHTTP2: true},
		"empty messages":  {header: jsonHeader(), body: []byte(manyMessages)},
	} {
		send := func(token string) string {
			call := rawCall{header: test.header, body: bytes.NewReader(test.body), length: len(test.body), isHTTP2: test.isHTTP2}
			if test.isChunked {
				call.length = -1
			}
			return call.send(t, c, token)
		}
		if answer := send(alice); !isOverShare(answer) {
			t.Errorf("%s, beyond the share: %.500s", name, answer)
		}
		if answer := send(bob); !strings.HasPrefix(answer, "200") || strings.Contains(answer, "Retry-After") {
			t.Errorf("%s, of another user: %.500s", name, answer)
		}
	}
}

func TestSmallCallsPassAndClientsRetryLargeOnes(t *testing.T) {
	c := newCluster(t, 1)
	alice := c.user(1000, "alice")
	end := sync.OnceFunc(useUpShare(t, c, c.token(1000, "alice")))
	defer end()
	for range 2 * callstream.OpenAfterCalls { // the next call goes on a stream
		submitOne(t, alice, "small")
	}
	job := batch("large")
	job.Environment = []byte("A=" + strings.Repeat("x", 50_000) + "\x00")
	submitted := make(chan error, 1)
	go func() {
		_, err := alice.Jobs().SubmitJobs(t.Context(), &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{job}})
		submitted <- err
	}()
	select {
	case err := <-submitted:
		t.Fatalf("a large call ended while the share was used up: %v", err)
	case <-time.After(300 * time.Millisecond):
	}
	end()
	if err := <-submitted; err != nil {
		t.Error(err)
	}
}

func TestOversizedSubmissionsAtOnceCostNoMoreThanAFew(t *testing.T) {
	c := newCluster(t, 1)
	alice := c.token(1000, "alice")
	body := submissionWithScript(15e6)
	allocatedBy := func(count int) (allocated uint64) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		var calls sync.WaitGroup
		for range count {
			calls.Go(func() {
				answer := rawCall{header: jsonHeader(), body: bytes.NewReader(body), length: len(body), isHTTP2: true}.send(t, c, alice)
				if !isOverShare(answer) && !strings.Contains(answer, rpc.ReasonTooLarge) {
					t.Errorf("%.500s", answer)
				}
			})
		}
		calls.Wait()
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	if one, many := allocatedBy(1), allocatedBy(18); many > 4*one {
		t.Errorf("one request allocates %d MB, and 18 at once %d MB", one/1e6, many/1e6)
	}
}

func TestUploadsThatASmallRequestCopiesAreCharged(t *testing.T) {
	c := newCluster(t, 1)
	token := c.token(1000, "alice")
	job := batch("first")
	job.Environment = []byte("A=" + strings.Repeat("x", 100_000) + "\x00")
	request := &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{job}}
	if _, err := c.user(1000, "alice").Jobs().SubmitJobs(t.Context(), request); err != nil {
		t.Fatal(err)
	}
	defer useUpShare(t, c, token)()
	body := fmt.Sprintf(`{"validateOnly":true,"jobs":[{"spec":{"workDir":"/","environmentBlob":"%x"},"scriptText":"#!/bin/sh","env":{"B":"1"}}]}`,
		sha256.Sum256(job.Environment))
	if answer := (rawCall{header: jsonHeader(), body: strings.NewReader(body), length: len(body)}).send(t, c, token); !isOverShare(answer) {
		t.Errorf("%.500s", answer)
	}
}

// heapProbe is a Control that measures the live heap when the job "last" is checked.
type heapProbe struct {
	Control
	atLast int64
}

func liveHeap() int64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

func (p *heapProbe) CheckFit(_ *fsm.View, spec *apiv1.JobSpec, _ *apiv1.Principal) *apiv1.ErrorDetail {
	if spec.Name == "last" {
		p.atLast = liveHeap()
	}
	return nil
}

func TestARequestDoesNotHoldACopyOfAnUploadForEachJob(t *testing.T) {
	const jobs = 60
	for name, test := range map[string]struct {
		variants     int
		partitions   []string
		validateOnly bool
	}{
		"equal":     {variants: 1},
		"different": {variants: 20},
		"refused":   {variants: jobs, partitions: []string{"unknown"}},
		"validated": {variants: jobs, validateOnly: true},
	} {
		t.Run(name, func(t *testing.T) {
			config := configOfOnlyController(t)
			probe := &heapProbe{Control: config.Control}
			config.Control = probe
			service := New(config).changes
			ctx := rpc.WithPrincipal(t.Context(), &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: 1000, Name: "alice"})
			first, upload := batch("first"), []byte("A="+strings.Repeat("x", 1<<20-100)+"\x00")
			first.Environment = upload
			if _, err := service.SubmitJobs(ctx, &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{first}}); err != nil {
				t.Fatal(err)
			}
			request, hash := &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), ValidateOnly: test.validateOnly}, sha256.Sum256(upload)
			for i := range jobs - 1 {
				job := batch("copy")
				job.Spec.EnvironmentBlob, job.Spec.Partitions = fmt.Sprintf("%x", hash), test.partitions
				job.Environment, job.Env = nil, map[string]string{"B": fmt.Sprint(i % test.variants)}
				request.Jobs = append(request.Jobs, job)
			}
			request.Jobs = append(request.Jobs, batch("last"))
			response, err := service.SubmitJobs(ctx, request)
			if err != nil {
				t.Fatal(err)
			}
			for _, result := range response.Results[:jobs-1] {
				if (result.Refusal != nil) != (test.partitions != nil) {
					t.Fatal(result)
				}
			}
			held := probe.atLast - liveHeap() // what the state keeps does not count
			if probe.atLast == 0 || held > 2*rpc.MaxRequestBytes {
				t.Errorf("the request held %d MiB", held>>20)
			}
		})
	}
}
