package jobquery

import (
	"cmp"
	"context"
	"fmt"
	"time"
	"unicode/utf8"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/internal/joblog"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
	"github.com/muster-hpc/muster/rpc/server/internal/jobview"
)

// Bounds of reading logs; see docs/limits.md.
const (
	maxLogWait = 5 * time.Minute
	// maxLogReads and maxLogReadsPerUser bound the calls to agents at one time, of up to 1 MiB each. A call that waits for output holds no slot.
	maxLogReads        = 128
	maxLogReadsPerUser = 16
	// firstLogPoll and lastLogPoll bound the pauses between looks at a file that may grow. Each look is a call to an agent.
	firstLogPoll = 50 * time.Millisecond
	lastLogPoll  = time.Second
)

// logService is apiv1connect.LogServiceHandler.
type logService struct {
	*Service
	agents     joblog.Agents
	agentReads *rpc.Slots
}

// ReadLog returns a piece of a task's output, and can wait for one.
func (s logService) ReadLog(ctx context.Context, request *apiv1.ReadLogRequest) (*apiv1.ReadLogResponse, error) {
	if request.TailLines != 0 && request.Offset != 0 {
		return nil, intake.Malformed("tail_lines", "tail_lines and offset exclude each other; send tail_lines first, and then next_offset as offset")
	}
	until := time.Now().Add(min(time.Duration(request.WaitS)*time.Second, maxLogWait))
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return nil, err
	}
	poll := wake.NewBackoff(firstLogPoll, lastLogPoll)
	for {
		response, err := s.readLogOnce(ctx, view, request)
		if err != nil {
			return nil, err
		}
		hasNews := response.GetEnd() || response.Text != "" || len(response.Data) > 0
		if hasNews || !time.Now().Before(until) {
			return response, nil
		}
		if !wake.SleepOrWake(ctx, min(poll.NextBackOff(), time.Until(until)), s.core.Serving.Done()) {
			return nil, ctx.Err()
		}
		if s.core.Serving.Err() != nil {
			return nil, s.core.RefuseAsLeaving()
		}
		view = s.core.Replica.View()
	}
}

func (s logService) readLogOnce(ctx context.Context, view *fsm.View, request *apiv1.ReadLogRequest) (*apiv1.ReadLogResponse, error) {
	view, err := s.archived.ViewWithJobOrElement(ctx, view, request.JobId, request.ArrayIndex)
	if err != nil {
		return nil, err
	}
	job := view.Job(request.JobId)
	if request.ArrayIndex != nil {
		job = view.Element(request.JobId, *request.ArrayIndex)
	}
	caller := rpc.PrincipalOf(ctx)
	if job == nil || !access.MaySeeJob(view, caller, job) {
		return nil, jobview.JobOrElementUnknown(request.JobId, request.ArrayIndex)
	}
	if err := checkLogReader(view, caller, job); err != nil {
		return nil, err
	}
	step := jobview.FindStep(view, job.Id, request.Attempt, logStepID(job, request))
	if step.GetStartTime() == nil {
		return answerBeforeStart(view, job, step, request)
	}
	if s.agents == nil {
		return nil, rpc.Refuse(connect.CodeUnimplemented, rpc.ReasonLogUnavailable, "", "this controller does not call agents; read the output from the job's nodes")
	}
	release, err := s.agentReads.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	stream := joblog.Stream{Job: job, Step: step, Restarts: restartsBefore(view, step), Rank: request.Rank, Stderr: request.Stderr}
	piece, node, err := joblog.Read(ctx, s.agents, view, stream, joblog.Range{
		Offset: request.Offset, TailLines: request.TailLines, MaxBytes: logPieceBytes(request), FollowLink: caller.Uid == job.Owner.GetUid(),
	})
	if err != nil {
		return nil, err
	}
	// The view is older than the piece, so a step that has ended in it has written everything.
	isFinal := fsm.StepEnded(step.State) && !mayRunStepAgain(job, request)
	response := joblog.Respond(piece, request.Raw, isFinal)
	response.Attempt, response.Tasks, response.Node = step.Attempt, step.NumTasks, node
	return response, nil
}

func checkLogReader(view *fsm.View, caller *apiv1.Principal, job *apiv1.Job) error {
	if refusal := access.CheckJobHost(view, caller, job); refusal != nil {
		return rpc.FromDetail(refusal)
	}
	if access.MayReadJobData(view, caller, job) {
		return nil
	}
	return rpc.Refuse(connect.CodePermissionDenied, "NOT_OWNER", fmt.Sprintf("job %d", job.Id),
		fmt.Sprintf("job %d belongs to %s: only its owner and operators may read its output", job.Id, job.Owner.GetUser()))
}

func logStepID(job *apiv1.Job, request *apiv1.ReadLogRequest) uint32 {
	if request.StepId == nil && job.Spec.Kind == apiv1.JobKind_JOB_KIND_BATCH {
		return fsm.BatchStep
	}
	return request.GetStepId()
}

// mayRunStepAgain reports whether a later attempt could continue the output. A caller who names a step or an attempt means that one run.
func mayRunStepAgain(job *apiv1.Job, request *apiv1.ReadLogRequest) bool {
	return request.Attempt == 0 && request.StepId == nil && !fsm.Ended(job.Status.State)
}

// logPieceBytes leaves space for one character, so that text always advances.
func logPieceBytes(request *apiv1.ReadLogRequest) uint32 {
	limit := min(cmp.Or(request.MaxBytes, rpc.MaxLogPieceBytes), rpc.MaxLogPieceBytes)
	if request.Raw {
		return limit
	}
	return max(limit, utf8.UTFMax)
}

// answerBeforeStart answers for a step that has not started, or that does not exist if it is nil.
func answerBeforeStart(view *fsm.View, job *apiv1.Job, step *apiv1.Step, request *apiv1.ReadLogRequest) (*apiv1.ReadLogResponse, error) {
	isOver := fsm.Ended(job.Status.State) || view.Attempt(job.Id, request.Attempt).GetEndTime() != nil
	if step != nil && fsm.StepEnded(step.State) && !mayRunStepAgain(job, request) {
		isOver = true
	}
	if isOver && step == nil && request.StepId != nil {
		return nil, jobview.StepUnknown(job.Id, *request.StepId)
	}
	return &apiv1.ReadLogResponse{Offset: request.Offset, NextOffset: proto.Uint64(request.Offset), End: &isOver}, nil
}

func restartsBefore(view *fsm.View, step *apiv1.Step) uint32 {
	restarts := uint32(0)
	for attempt := range view.Attempts(step.JobId) {
		if attempt.Number < step.Attempt && attempt.StartTime != nil {
			restarts++
		}
	}
	return restarts
}
