package server

import (
	"context"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/rpc/internal/explanations"
	"github.com/muster-hpc/muster/rpc/server/internal/jobview"
)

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
