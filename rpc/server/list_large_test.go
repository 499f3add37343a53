package server

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/internal/fairqueue"
	"github.com/muster-hpc/muster/rpc/server/internal/jobquery"
)

const longQueueJobs = jobquery.SmallListingJobs + 100

func newClusterWithLongQueue(t *testing.T) (*cluster, *client.Client) {
	c := newCluster(t, 1)
	alice := c.user(1000, "alice")
	request := &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID()}
	for i := range longQueueJobs {
		job := batch(fmt.Sprintf("job%d", i))
		job.Script = []byte("#!/bin/sh\n")
		request.Jobs = append(request.Jobs, job)
	}
	if _, err := alice.Jobs().SubmitJobs(t.Context(), request); err != nil {
		t.Fatal(err)
	}
	return c, alice
}

func TestALargeListingIsTheSameInEveryProtocolAndEncoding(t *testing.T) {
	c, _ := newClusterWithLongQueue(t)
	roots, err := rpc.Roots(c.ca.PEM())
	if err != nil {
		t.Fatal(err)
	}
	transport := &http.Transport{TLSClientConfig: rpc.CheckingTLS(roots, rpc.RoleController, ""), ForceAttemptHTTP2: true, DisableCompression: true}
	defer transport.CloseIdleConnections()
	server := c.members[0].server
	for name, options := range map[string][]connecthttp.Option{
		"protobuf":       {connecthttp.WithCompressors()},
		"protobuf, gzip": nil,
		"json":           {connecthttp.WithProtoJSON(), connecthttp.WithCompressors()},
		"json, gzip":     {connecthttp.WithProtoJSON()},
		"get":            {connecthttp.WithHTTPGet()},
		"grpc":           {connecthttp.WithGRPC()},
		"grpc-web":       {connecthttp.WithGRPCWeb()},
	} {
		wire := connecthttp.NewTransport(&http.Client{Transport: transport}, "https://"+c.members[0].address, options...)
		for _, brief := range []bool{false, true} {
			ctx, info := connect.NewClientContext(t.Context())
			info.RequestHeader().Set("Authorization", "Bearer "+c.token(1000, "alice"))
			request := &apiv1.ListJobsRequest{Brief: brief, Page: &apiv1.Page{Size: longQueueJobs - 1}}
			got, err := apiv1connect.NewJobServiceClient(connect.NewClient(wire)).ListJobs(ctx, request)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			want, err := server.queries.ListJobs(rpc.WithPrincipal(t.Context(), fitUser), request) // as a message, never encoded
			if err != nil {
				t.Fatal(err)
			}
			want.Info = got.Info
			if !proto.Equal(got, want) || len(got.Jobs) != longQueueJobs-1 || got.NextToken == "" || got.Info.GetRevision() == nil {
				t.Errorf("%s, brief %v: the page of %d jobs differs", name, brief, len(got.Jobs))
			}
			isCompressed := info.ResponseEncoding == connect.CompressionNameGzip
			if wantsCompression := name != "protobuf" && name != "json"; isCompressed != wantsCompression {
				t.Errorf("%s: the response's encoding is %q", name, info.ResponseEncoding)
			}
		}
	}
}

func TestOnlyLargeListingsWaitForATurn(t *testing.T) {
	c, alice := newClusterWithLongQueue(t)
	listings := c.members[0].server.listings
	listings.Turns = fairqueue.New(fairqueue.Config{Slots: 1, Cores: 1, HasOtherWork: func() bool { return listings.HasOtherWork(time.Now()) }})
	release, err := listings.Turns.Acquire(t.Context(), 2000)
	if err != nil {
		t.Fatal(err)
	}
	listed := make(chan int, 1)
	go func() {
		page, _ := alice.Jobs().ListJobs(context.WithoutCancel(t.Context()), &apiv1.ListJobsRequest{})
		listed <- len(page.GetJobs())
	}()
	for listings.CountRequests() == 0 {
		select {
		case <-listed:
			t.Fatal("the large listing did not wait for its turn")
		case <-time.After(time.Millisecond):
		}
	}

	submitOne(t, alice, "meanwhile")
	for _, request := range []*apiv1.ListJobsRequest{
		{Filter: &apiv1.JobFilter{JobIds: []uint32{7}}},
		{Filter: &apiv1.JobFilter{Names: []string{"meanwhile"}}},
		{Page: &apiv1.Page{Size: 1}},
	} {
		if page, err := alice.Jobs().ListJobs(t.Context(), request); err != nil || len(page.Jobs) != 1 {
			t.Errorf("the small listing %v: %d jobs, %v", request, len(page.GetJobs()), err)
		}
	}
	release(0)
	if jobs := <-listed; jobs != longQueueJobs+1 {
		t.Errorf("the large listing has %d jobs, want all %d that exist when its turn comes", jobs, longQueueJobs+1)
	}
}

func TestSubmissionsAtAnyControllerAndOtherCallsCompeteWithListings(t *testing.T) {
	c := newCluster(t, 2)
	leader, follower := c.members[0], c.members[1]
	now := time.Now()
	competes := func(action func()) bool {
		listings := follower.server.listings
		listings.HasOtherWork(now)
		now = now.Add(time.Minute) // earlier work is forgotten
		action()
		return listings.HasOtherWork(now)
	}
	reader := c.user(1000, "alice", follower)
	if competes(func() { _, _ = reader.Jobs().ListJobs(t.Context(), &apiv1.ListJobsRequest{}) }) {
		t.Error("a listing counts as other work")
	}
	if !competes(func() {
		_, _ = c.user(1000, "alice", follower).Jobs().GetJob(t.Context(), &apiv1.GetJobRequest{JobId: 1})
	}) {
		t.Error("GetJob does not count as other work")
	}
	if !competes(func() { submitOne(t, c.user(1000, "alice", leader), "elsewhere") }) {
		t.Error("a submission at the leader does not count as other work at the follower")
	}
}
