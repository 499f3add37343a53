package server

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/archive/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/internal/explanations"
	"github.com/muster-hpc/muster/rpc/internal/jobsearch"
	"github.com/muster-hpc/muster/rpc/internal/nodeindex"
	"github.com/muster-hpc/muster/rpc/internal/summary"
	"github.com/muster-hpc/muster/rpc/server/internal/identity"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
	"github.com/muster-hpc/muster/rpc/server/internal/jobview"
)

// summaryService is queryv1connect.SummaryServiceHandler.
type summaryService struct {
	*Server
	scans summary.Cache
}

// GetSummary answers from a shared scan. The present view decides what the caller may see of it.
func (s *summaryService) GetSummary(ctx context.Context, _ *queryv1.GetSummaryRequest) (*queryv1.GetSummaryResponse, error) {
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return nil, err
	}
	scan := s.scans.Get(view, s.self.GetVersion())
	response := scan.For(jobview.ViewerOf(ctx, view))
	response.Info = s.core.ReadInfo(scan.View)
	response.Info.AgeMs += uint64(time.Since(scan.Time).Milliseconds())
	return response, nil
}

// explanationService is queryv1connect.ExplanationServiceHandler.
type explanationService struct {
	*Server
	shared *explanations.Cache
}

func newExplanationService(s *Server) explanationService {
	ask := func(jobID uint32) (*apiv1.ExplainJobResponse, error) {
		question := &peerv1.AskPlanRequest_Explain{Explain: &apiv1.ExplainJobRequest{JobId: jobID}}
		answer, err := s.askLeaderAboutPlan(s.core.Serving, &peerv1.AskPlanRequest{Question: question})
		return answer.GetExplain(), err
	}
	return explanationService{Server: s, shared: &explanations.Cache{Ask: ask, Go: s.core.Go}}
}

// GetJobExplanation answers from a shared explanation. The present view decides what the caller may see of it.
func (s explanationService) GetJobExplanation(ctx context.Context, request *queryv1.GetJobExplanationRequest) (*queryv1.GetJobExplanationResponse, error) {
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return nil, err
	}
	job := jobview.VisibleJob(ctx, view, request.JobId)
	if job == nil {
		return nil, jobview.JobUnknown(request.JobId)
	}
	result, err := s.shared.Get(ctx, job)
	if err != nil {
		return nil, err
	}
	if result.Explanation == nil {
		return &queryv1.GetJobExplanationResponse{}, nil
	}
	explanation := proto.CloneOf(result.Explanation)
	jobview.ViewerOf(ctx, view).RedactPlan(&peerv1.AskPlanResponse{Answer: &peerv1.AskPlanResponse_Explain{Explain: explanation}})
	return &queryv1.GetJobExplanationResponse{Explanation: explanation, AgeMs: uint64(result.Age.Milliseconds())}, nil
}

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

// nodeMapService is queryv1connect.NodeMapServiceHandler.
type nodeMapService struct {
	*Server
	// Stale reads have their own snapshots, because they do not ask the leader for the silent nodes.
	current, stale nodeindex.Cache
}

// GetNodeMap returns the status and use of nodes, grouped by topology.
func (s *nodeMapService) GetNodeMap(ctx context.Context, request *queryv1.GetNodeMapRequest) (*queryv1.GetNodeMapResponse, error) {
	if err := intake.CheckCount("statuses", len(request.Statuses), len(queryv1.NodeStatus_name)); err != nil {
		return nil, err
	}
	view, err := s.core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	var job *apiv1.Job
	if request.JobId != 0 {
		job = jobview.VisibleJob(ctx, view, request.JobId)
		if job == nil {
			job = s.archived.VisibleJob(ctx, request.JobId)
		}
		if job == nil {
			return nil, jobview.JobUnknown(request.JobId)
		}
	}
	cache := &s.current
	source := nodeindex.Source{View: view, Info: s.core.ReadInfo(view), ListSilent: func() []*apiv1.SilentNode {
		// The snapshot is shared, so a caller who hangs up must not leave it incomplete.
		listed := &apiv1.ListNodesResponse{Nodes: slices.Collect(view.Nodes())}
		s.askLiveness(context.WithoutCancel(ctx), listed, false)
		return listed.Silent
	}}
	if request.Read.GetConsistency() == apiv1.ReadConsistency_READ_CONSISTENCY_STALE {
		cache = &s.stale
		source.ListSilent = func() []*apiv1.SilentNode { return nil }
	}
	snapshot := cache.Get(time.Now(), request.Read.GetAtLeast(), source)
	response, err := snapshot.Query(request, job.GetStatus().GetNodeList(), jobview.ViewerOf(ctx, view))
	if err != nil {
		return nil, intake.Malformed("nodes", "%s", err)
	}
	return response, nil
}
