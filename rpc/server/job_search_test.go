package server

import (
	"testing"

	"connectrpc.com/connect/v2"

	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/muster/query/v1/queryv1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

func TestASearchFindsOnlyVisibleJobs(t *testing.T) {
	g := newSecretive(t)
	searches := queryv1connect.NewJobSearchServiceClient(connect.NewClient(g.bea.Transport()))
	public, err := searches.SearchJobs(t.Context(), &queryv1.SearchJobsRequest{})
	if err != nil || len(public.Rows) != 3 || public.Info.GetRevision() == nil {
		t.Fatalf("while jobs are public: got %v, %v; want three rows and a revision", public, err)
	}
	g.makeJobsPrivate()
	private, err := searches.SearchJobs(t.Context(), &queryv1.SearchJobsRequest{})
	if err != nil || private.TotalRows != 1 || private.Rows[0].JobId != beasJob || !private.Restricted {
		t.Errorf("once jobs are private: got %v, %v; want only job %d", private, err, beasJob)
	}
	if _, err := searches.SearchJobs(t.Context(), &queryv1.SearchJobsRequest{Limit: 100_000}); errdetail.Reason(err) != rpc.ReasonMalformed {
		t.Errorf("a huge page: got %v, want %s", err, rpc.ReasonMalformed)
	}
}
