package server

import (
	"context"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
	"github.com/muster-hpc/muster/rpc/server/internal/jobview"
)

// planService is apiv1connect.PlanServiceHandler. Only the leader has a plan: others ask it.
type planService struct{ *Server }

// ListStarts says when waiting jobs are expected to begin.
func (s planService) ListStarts(ctx context.Context, request *apiv1.ListStartsRequest) (*apiv1.ListStartsResponse, error) {
	answer, err := s.askPlan(ctx, &peerv1.AskPlanRequest{Question: &peerv1.AskPlanRequest_Starts{Starts: request}})
	return answer.GetStarts(), err
}

// ExplainJob says why a job waits, and what would help.
func (s planService) ExplainJob(ctx context.Context, request *apiv1.ExplainJobRequest) (*apiv1.ExplainJobResponse, error) {
	answer, err := s.askPlan(ctx, &peerv1.AskPlanRequest{Question: &peerv1.AskPlanRequest_Explain{Explain: request}})
	if errdetail.Reason(err) == "JOB_UNKNOWN" {
		if job := s.archived.VisibleJob(ctx, request.JobId); job != nil {
			state := notation.EnumName(job.Status.State)
			return &apiv1.ExplainJobResponse{Sentence: "it is not pending: it is " + state, Reason: job.Status.Reason}, nil
		}
	}
	return answer.GetExplain(), err
}

// TryJob says when and where a job would begin, if it would be taken.
func (s planService) TryJob(ctx context.Context, request *apiv1.TryJobRequest) (*apiv1.TryJobResponse, error) {
	if err := intake.CheckKnown(request); err != nil {
		return nil, err
	}
	spec, refusal, err := s.changes.PrepareTrial(ctx, request.Spec)
	if err != nil {
		return nil, err
	}
	if refusal != nil {
		return &apiv1.TryJobResponse{Refusal: refusal}, nil
	}
	request = &apiv1.TryJobRequest{Spec: spec} // The site's program may have changed it.
	answer, err := s.askPlan(ctx, &peerv1.AskPlanRequest{Question: &peerv1.AskPlanRequest_Try{Try: request}})
	return answer.GetTry(), err
}

// PlanDrain says what it would cost to take nodes out of service.
func (s planService) PlanDrain(ctx context.Context, request *apiv1.PlanDrainRequest) (*apiv1.PlanDrainResponse, error) {
	if request.Nodes == "" {
		return nil, intake.Malformed("nodes", "the request names no nodes, switch or block")
	}
	answer, err := s.askPlan(ctx, &peerv1.AskPlanRequest{Question: &peerv1.AskPlanRequest_Drain{Drain: request}})
	return answer.GetDrain(), err
}

// askPlan asks the leader's planner, again if the leader changed before it answered: a question changes nothing.
func (s *Server) askPlan(ctx context.Context, question *peerv1.AskPlanRequest) (*peerv1.AskPlanResponse, error) {
	question.Principal = rpc.PrincipalOf(ctx)
	view, err := s.planView(ctx)
	if err != nil {
		return nil, err
	}
	viewer := jobview.ViewerOf(ctx, view)
	if explain := question.GetExplain(); viewer != nil && explain != nil && jobview.VisibleJob(ctx, view, explain.JobId) == nil {
		return nil, jobview.JobUnknown(explain.JobId)
	}
	answer, err := s.askLeaderAboutPlan(ctx, question)
	if err != nil {
		return nil, err
	}
	viewer.RedactPlan(answer)
	return answer, nil
}

// askLeaderAboutPlan returns the answer unredacted.
func (s *Server) askLeaderAboutPlan(ctx context.Context, question *peerv1.AskPlanRequest) (answer *peerv1.AskPlanResponse, err error) {
	err = s.core.OnLeader(ctx, core.ARead, s.core.MayRetry,
		func(ctx context.Context) (err error) {
			answer, err = s.control.AskPlan(ctx, question)
			return err
		},
		func(ctx context.Context, leader core.PeerClient) (err error) {
			answer, err = leader.AskPlan(ctx, question)
			return err
		})
	if err != nil {
		return nil, s.core.Translate(err)
	}
	return answer, nil
}

// AskPlan answers for a follower.
func (s peerService) AskPlan(ctx context.Context, request *peerv1.AskPlanRequest) (*peerv1.AskPlanResponse, error) {
	if err := intake.CheckKnown(request); err != nil {
		return nil, err
	}
	answer, err := s.control.AskPlan(ctx, request)
	if err != nil {
		return nil, s.core.Translate(err)
	}
	return answer, nil
}

// planView returns the view by which an answer of the leader's planner is redacted. It is linearizable only if jobs are hidden from
// the caller, because a view that lags would hide the caller's own new jobs too.
func (s *Server) planView(ctx context.Context) (*fsm.View, error) {
	view, err := s.core.RecentView(ctx)
	if err != nil || access.SeesAllJobs(view, rpc.PrincipalOf(ctx)) {
		return view, err
	}
	return s.core.View(ctx, nil)
}
