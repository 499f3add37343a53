package updates

import (
	"fmt"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/drills"
	"github.com/muster-hpc/muster/fsm/internal/restarts"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file restarts a job in place on request. The request is recorded in the last attempt, a notice ends that attempt, and the changes
// and the rollback take effect when it has ended on all nodes. Its last saves are in the ledger by then.

// restart takes a request. callersAttempt is 0 unless the job itself asks.
func (m *Manager) restart(job *apiv1.Job, callersAttempt uint32, r *apiv1.RestartRequest) *apiv1.ErrorDetail {
	if restarts.IsRepeated(m.View(), job.Id, r) {
		return nil
	}
	last := m.LastAttempt(job)
	if callersAttempt != 0 && (callersAttempt != last.GetNumber() || last.State == records.AttemptEnded) {
		return txn.Refuse("ATTEMPT_STALE", txn.JobSubject(job.Id), "attempt %d of job %d is over; it cannot restart the job", callersAttempt, job.Id)
	}
	if refusal := restarts.Check(m.Tx, job, last, r); refusal != nil {
		return refusal
	}
	if r.Drill != apiv1.Drill_KIND_UNSPECIFIED {
		return m.startDrill(job, last, r)
	}
	if job.Status.Held != 0 || job.Status.State == records.JobPending {
		if refusal := m.release(job); refusal != nil {
			return refusal
		}
	}
	job = m.ChangeJob(m.State.Job(job.Id), func(*apiv1.JobStatus) {}) // Its revision tells a concurrent update that it is out of date.
	requested := restarts.Merge(m.Tx, last.GetRestart(), r)
	if last == nil {
		m.Attempts.ApplyRestart(job, requested)
		return nil
	}
	last = m.ChangeAttempt(last, func(a *apiv1.Attempt) { a.Restart = requested })
	switch {
	case last.State == records.AttemptPreparing:
		m.Attempts.Finish(last, outcome.Ending{Class: records.ClassRequeued, Message: requested.Message, IsRestart: true})
	case last.State == records.AttemptRunning:
		m.Notices.AnnounceRestart(last)
	case job.Status.State == records.JobPending:
		m.Attempts.SettleRestarts(job.Id)
	}
	return nil
}

// startDrill kills a rank of a job's last attempt, or gives the attempt notice.
func (m *Manager) startDrill(job *apiv1.Job, a *apiv1.Attempt, r *apiv1.RestartRequest) *apiv1.ErrorDetail {
	if refusal := drills.Check(m.Tx, job, a, r); refusal != nil {
		return refusal
	}
	drill := &apiv1.Drill{Kind: r.Drill, Time: m.Now()}
	if r.Drill == apiv1.Drill_KIND_CRASH {
		step := drills.ChooseStep(m.View(), m.State.Step(job.Id, a.Number, state.BatchStep))
		rank := max(step.NumTasks, 1) - 1 // The first rank is the likeliest to be writing a checkpoint.
		drill.Deadline = &timestamppb.Timestamp{Seconds: m.Now().Seconds + drills.CrashWaitS}
		drill.Message = fmt.Sprintf("a drill killed the program in task %d of step %d.%d", rank, job.Id, step.Id)
		if step.Id == state.BatchStep {
			drill.Message = "a drill killed the program that the script runs"
		}
		m.Notices.OrderKill(a, &apiv1.SignalOrder{Step: new(step.Id), VictimRank: &rank})
	} else {
		if refusal := m.restart(job, 0, &apiv1.RestartRequest{Reason: "a drill"}); refusal != nil {
			return refusal
		}
		drill.Message = fmt.Sprintf("a drill gave it %d s to save", m.LastAttempt(job).Restart.GraceS)
	}
	m.ChangeAttempt(m.LastAttempt(job), func(a *apiv1.Attempt) { a.Drill = drill })
	return nil
}
