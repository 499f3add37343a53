package restoregate

import (
	"context"
	"fmt"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/proto/adoption"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/jobview"
)

const (
	// adoptionGrace is how long after the start of a restored controller any waiting job may turn out to be running.
	// An srun must not be told that its job waits while the job is being adopted.
	adoptionGrace = 15 * time.Second
	// maxLostJobsAsked bounds lostJobQuestions, at a few MB.
	maxLostJobsAsked = 100_000
)

// Gate judges questions about jobs after a restore. It is safe for concurrent use.
type Gate struct {
	began            time.Time
	lostJobQuestions lostJobQuestions
}

// New returns the gate of a controller that starts now.
func New() *Gate { return &Gate{began: time.Now()} }

// CheckLostJobs refuses for now a request that names a job which an open restore lacks.
func CheckLostJobs(view *fsm.View, ids ...uint32) error {
	if records.OpenRestore(view) == nil {
		return nil
	}
	for _, id := range ids {
		if isLostJob(view, id) {
			return notAdoptedYet(id)
		}
	}
	return nil
}

// CheckJob refuses for now a question about a job that nodes may run though the state says otherwise.
func (g *Gate) CheckJob(ctx context.Context, view *fsm.View, id uint32) error {
	restore := records.LastRestore(view)
	if restore == nil {
		return nil
	}
	if restore.SettleTime != nil {
		if g.mayBeAdoptedLate(ctx, view, id) {
			return notAdoptedYet(id)
		}
		return nil
	}
	job := view.Job(id)
	isRestored := job != nil && job.Status.SubmitTime.AsTime().Before(restore.Time.AsTime())
	mayBeStale := isRestored && job.Status.State == apiv1.JobState_JOB_STATE_PENDING && time.Since(g.began) < adoptionGrace
	if isLostJob(view, id) || mayBeStale {
		return notAdoptedYet(id)
	}
	return nil
}

// CheckAttempt is CheckJob for a call from within an attempt.
func (g *Gate) CheckAttempt(ctx context.Context, view *fsm.View, job, attempt uint32) error {
	if err := g.CheckJob(ctx, view, job); err != nil {
		return err
	}
	restore := records.LastRestore(view)
	if restore == nil || attempt == 0 || view.Attempt(job, attempt).GetStartTime() != nil {
		return nil
	}
	// The srun may be on a login host, and its job on nodes that have yet to be pointed to the controllers.
	isInDoubt := isLostJob(view, job) || view.Job(job).GetStatus().GetRestoreHold() != apiv1.RestoreHold_RESTORE_HOLD_UNSPECIFIED
	expectsLateNodes := isInDoubt && time.Since(clustertime.ToLocal(restore.SettleTime.AsTime())) < adoption.Wait
	if expectsLateNodes || (restore.SettleTime == nil && view.Job(job) != nil) {
		return notAdoptedYet(job)
	}
	return nil
}

// CheckStep is CheckJob for a question about a step.
func (g *Gate) CheckStep(ctx context.Context, view *fsm.View, request *apiv1.GetStepRequest) error {
	if err := g.CheckAttempt(ctx, view, request.JobId, request.Attempt); err != nil || records.OpenRestore(view) == nil {
		return err
	}
	runs := view.Job(request.JobId).GetStatus().GetState() == apiv1.JobState_JOB_STATE_RUNNING
	if runs && jobview.FindStep(view, request.JobId, request.Attempt, request.StepId) == nil {
		return notAdoptedYet(request.JobId)
	}
	return nil
}

func notAdoptedYet(job uint32) error {
	return rpc.Refuse(connect.CodeUnavailable, rpc.ReasonBehind, fmt.Sprintf("job %d", job), fmt.Sprintf(
		"the state was restored, and nodes have yet to report what became of job %d; see `muster cluster status`", job))
}

// lostJobQuestions has when this controller was first asked about each job that a restore may have lost. The zero value is ready for use.
type lostJobQuestions struct {
	mu    sync.Mutex
	first map[uint32]time.Time
}

// isRecent notes a question, and reports whether the first one about the job came within adoptionGrace.
func (q *lostJobQuestions) isRecent(job uint32) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.first == nil || len(q.first) >= maxLostJobsAsked {
		q.first = map[uint32]time.Time{}
	}
	if q.first[job].IsZero() {
		q.first[job] = time.Now()
	}
	return time.Since(q.first[job]) < adoptionGrace
}

// isLostJob reports whether a job is missing and has an id that the last restore skipped.
func isLostJob(view *fsm.View, id uint32) bool {
	restore := records.LastRestore(view)
	return restore != nil && view.Job(id) == nil && id > restore.LastJobId && id < view.Rollback().NextJobId
}

// mayBeAdoptedLate reports whether a job may run though a settled restore has it missing or held. An srun on a late node finds the
// controllers at the same moment as its agent, and so asks before the node has reported.
func (g *Gate) mayBeAdoptedLate(ctx context.Context, view *fsm.View, id uint32) bool {
	if isLostJob(view, id) {
		return g.lostJobQuestions.isRecent(id) || len(records.NodesAwaitingAdoption(view)) > 0
	}
	if view.Job(id).GetStatus().GetRestoreHold() == apiv1.RestoreHold_RESTORE_HOLD_UNSPECIFIED {
		return false
	}
	host := rpc.PrincipalOf(ctx).GetVouchedBy()
	n := view.NodeByName(host)
	if n != nil && n.Number <= records.LastRestore(view).GetLastNodeNumber() && n.Power == nil {
		return adoption.Find(n) != nil
	}
	mayBeLateNode := host != "" && (n != nil || access.HostRecord(view, host) == nil)
	return mayBeLateNode && (adoption.Find(n) != nil || g.lostJobQuestions.isRecent(id))
}
