package server

import (
	"crypto/tls"
	"errors"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/internal/callstream"
)

func (c *cluster) userTLS() *tls.Config {
	roots, err := rpc.Roots(c.ca.PEM())
	if err != nil {
		c.t.Fatal(err)
	}
	return rpc.CheckingTLS(roots, rpc.RoleController, "")
}

func TestACallOnAStreamHasTheRightsOfItsOwnToken(t *testing.T) {
	c := newCluster(t, 1)
	transport := &http.Transport{TLSClientConfig: c.userTLS(), ForceAttemptHTTP2: true}
	defer transport.CloseIdleConnections()
	stream := &callstream.Client{Transport: transport, URL: "https://" + c.members[0].address + apiv1connect.JobServiceSubmitJobsProcedure}
	defer stream.Close()
	submit := func(token string, request *apiv1.SubmitJobsRequest) (uint32, error) {
		var headers connect.Header
		if token != "" {
			headers.Set("Authorization", "Bearer "+token)
		}
		encoded, _ := proto.Marshal(request)
		result := stream.Call(t.Context(), &headers, encoded)
		if result.Err != nil {
			return 0, result.Err
		}
		var response apiv1.SubmitJobsResponse
		err := proto.Unmarshal(result.Message, &response)
		return response.Results[0].JobId, err
	}
	newRequest := func() *apiv1.SubmitJobsRequest {
		return &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{batch("streamed")}}
	}
	root, bob := c.token(0, "root"), c.token(1001, "bob")
	for err := callstream.ErrNoStream; errors.Is(err, callstream.ErrNoStream); time.Sleep(time.Millisecond) {
		_, err = submit(root, newRequest())
	}

	request := newRequest()
	id, err := submit(bob, request)
	if owner := c.members[0].View().Job(id).GetOwner(); err != nil || owner.GetUid() != 1001 {
		t.Errorf("bob's job on root's stream belongs to %v: %v", owner, err)
	}
	if repeated, err := submit(bob, request); err != nil || repeated != id {
		t.Errorf("the repeated request of job %d gave job %d: %v", id, repeated, err)
	}
	for _, token := range []string{"", "nonsense"} {
		if _, err := submit(token, newRequest()); connect.CodeOf(err) != connect.CodeUnauthenticated {
			t.Errorf("with the token %q: %v", token, err)
		}
	}
	tooMany := newRequest()
	for range rpc.MaxJobsPerSubmit {
		tooMany.Jobs = append(tooMany.Jobs, &apiv1.JobSubmission{})
	}
	if _, err := submit(bob, tooMany); errdetail.Reason(err) != rpc.ReasonTooMany {
		t.Errorf("too many jobs: %v", err)
	}
}

func TestOnlyUsersOpenCallStreams(t *testing.T) {
	c := newCluster(t, 1)
	token := c.token(1000, "alice")
	for _, caller := range []struct {
		config *tls.Config
		token  string
		want   int
	}{
		{c.userTLS(), token, http.StatusOK},
		{c.userTLS(), "", http.StatusUnauthorized},
		{c.issue("n1", rpc.RoleNode).ClientTLS(rpc.RoleController, ""), token, http.StatusForbidden},
	} {
		transport := &http.Transport{TLSClientConfig: caller.config, ForceAttemptHTTP2: true}
		defer transport.CloseIdleConnections()
		url := "https://" + c.members[0].address + apiv1connect.JobServiceSubmitJobsProcedure + callstream.PathSuffix
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader(""))
		request.Header.Set("Authorization", "Bearer "+caller.token)
		response, err := transport.RoundTrip(request)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if response.StatusCode != caller.want {
			t.Errorf("got %s, want %d", response.Status, caller.want)
		}
	}
}

func TestSubmissionsAreDoneOnceWhenTheirStreamEnds(t *testing.T) {
	const callers, callsEach = 16, 40
	c := newCluster(t, 2)
	alice := c.user(1000, "alice")
	var group sync.WaitGroup
	for caller := range callers {
		group.Go(func() {
			for call := range callsEach {
				if caller == 0 && call == callsEach/2 {
					c.members[0].server.Drain()
				}
				request := &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{batch("once")}}
				if _, err := alice.Jobs().SubmitJobs(t.Context(), request); err != nil {
					t.Error(err)
				}
			}
		})
	}
	group.Wait()
	if jobs := c.members[0].View().JobCount(); jobs != callers*callsEach {
		t.Errorf("%d calls made %d jobs", callers*callsEach, jobs)
	}
}
