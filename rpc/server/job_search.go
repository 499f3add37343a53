package server

import (
	"context"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/archive/store"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/internal/jobsearch"
	"github.com/muster-hpc/muster/rpc/server/internal/identity"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

// jobSearchService is queryv1connect.JobSearchServiceHandler.
type jobSearchService struct {
	*Server
	searcher *jobsearch.Searcher
}

func newJobSearchService(s *Server) jobSearchService {
	return jobSearchService{Server: s, searcher: jobsearch.New(jobsearch.Sources{
		View: s.replica.View,
		History: func(ctx context.Context, view *fsm.View) (*store.Store, error) {
			if s.archive == nil {
				return nil, nil
			}
			return s.archive.Store(ctx, view)
		},
		UIDOf: func(name string) (uint32, bool) {
			user, err := identity.LookUpUser(name)
			return user.UID, err == nil
		},
	})}
}

// SearchJobs returns one page of the jobs that match a filter.
func (s jobSearchService) SearchJobs(ctx context.Context, request *queryv1.SearchJobsRequest) (*queryv1.SearchJobsResponse, error) {
	if field, message := jobsearch.Validate(request); field != "" {
		return nil, intake.Malformed(field, "%s", message)
	}
	view, err := s.core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	result, err := s.searcher.Search(ctx, view, rpc.PrincipalOf(ctx), request)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if err != nil {
		return nil, s.archived.Translate(err)
	}
	info := s.core.ReadInfo(result.View)
	info.AgeMs += uint64(result.Age.Milliseconds())
	shared := result.Response
	return &queryv1.SearchJobsResponse{
		Rows: shared.Rows, TotalRows: shared.TotalRows, States: shared.States, Reasons: shared.Reasons, Unfinished: shared.Unfinished,
		HistoryLimitedAt: shared.HistoryLimitedAt, Restricted: shared.Restricted, Info: info,
	}, nil
}
