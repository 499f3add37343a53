package restore

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/node/health"
	"github.com/muster-hpc/muster/node/internal/conditions"
	"github.com/muster-hpc/muster/node/workorder"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

const (
	ownerHistory = "history"
	// codeRolledBack reports the event. codeUnknownWork lasts while lost work is being ended; the leader waits for it to clear.
	codeRolledBack  = "STATE_ROLLED_BACK"
	codeUnknownWork = "UNKNOWN_WORK"
	// rollbackShownFor is how long the node reports a rollback, enough for a weekend.
	rollbackShownFor = 72 * time.Hour
	// maxNamedJobs bounds the job ids in a condition, which is one line.
	maxNamedJobs = 20
	// defaultKillGraceS is for lost work that has no step on the node, and so no record of its order.
	defaultKillGraceS = 30
)

const lostWorkMessage = "The controllers' state was rolled back and has no record of this job."

// rollback is what the agent has noticed of the last rollback.
type rollback struct {
	// incarnation is that of the orders. It stays while the node joins again.
	incarnation uint64
	// since is zero if it has noticed none.
	since time.Time
	// ended are the jobs whose work the agent ended.
	ended []uint32
}

// IsBeforeRollback reports whether an attempt is of an earlier incarnation than the orders.
func (t *Tracker) IsBeforeRollback(key workorder.Key) bool {
	return key.Incarnation < t.rollback.incarnation
}

// ordersAfterRollback adds the ends of lost work, and holds back new work until that is gone.
func (t *Tracker) ordersAfterRollback(desired []*nodev1.DesiredAttempt) []*nodev1.DesiredAttempt {
	work := t.cfg.Work
	var orders []*nodev1.DesiredAttempt
	var lost []uint32
	var kept []workorder.Key
	for key := range work.Keys() {
		if !t.IsBeforeRollback(key) || !work.MayRun(key) {
			continue
		}
		switch at, order := work.Describe(key), workorder.Find(desired, key); {
		case order == nil && t.mayBeAdoptedLate(key, at):
			kept = append(kept, key)
		case order == nil:
			orders = append(orders, at.endOrder())
			lost = append(lost, key.Job)
		case at.isNamesakeOf(order):
			lost = append(lost, key.Job)
		}
	}
	for _, order := range desired {
		key := workorder.KeyOf(order)
		switch isHere := work.Has(key); {
		case !isHere && len(lost) > 0: // its devices may still be in use
		case !isHere && len(kept) > 0 && order.GetWant() != nodev1.WorkState_WORK_STATE_ENDED:
		case isHere && t.IsBeforeRollback(key):
			orders = append(orders, work.Describe(key).withLostStepsEnded(order))
		default:
			orders = append(orders, order)
		}
	}
	t.keepForAdoption(kept)
	t.reportRollback(lost)
	return orders
}

// endOrder is an order to end the attempt.
func (at *Attempt) endOrder() *nodev1.DesiredAttempt {
	order := &nodev1.DesiredAttempt{Job: &apiv1.Job{Id: at.Record.GetJobId(), Owner: at.Record.GetOwner()}, KillGraceS: defaultKillGraceS}
	if recorded := at.Recorded; recorded != nil {
		order = proto.CloneOf(recorded)
	}
	order.Fence, order.Want, order.EndSentence = at.Record.GetFence(), nodev1.WorkState_WORK_STATE_ENDED, lostWorkMessage
	order.Steps, order.Signals = nil, nil
	return order
}

// isNamesakeOf reports whether an order to end was meant for another placement, which got the same job id and fence before the rollback
// was noticed. The order ends the attempt here, but the controllers do not know which devices that frees.
func (at *Attempt) isNamesakeOf(order *nodev1.DesiredAttempt) bool {
	recorded := at.Recorded
	if recorded == nil || order.GetWant() != nodev1.WorkState_WORK_STATE_ENDED {
		return false
	}
	return !slices.Equal(recorded.GetCpuMask(), order.GetCpuMask()) || !slices.Equal(recorded.GetGpuMask(), order.GetGpuMask())
}

// withLostStepsEnded adds to the order of an attempt that goes on the ends of steps that the controllers do not know.
func (at *Attempt) withLostStepsEnded(order *nodev1.DesiredAttempt) *nodev1.DesiredAttempt {
	var ends []*nodev1.DesiredStep
	for id, s := range at.Steps {
		isOrdered := slices.ContainsFunc(order.GetSteps(), func(want *nodev1.DesiredStep) bool { return want.GetStep().GetId() == id })
		if isOrdered || s.Phase.IsOver() {
			continue
		}
		ends = append(ends, &nodev1.DesiredStep{Want: nodev1.WorkState_WORK_STATE_ENDED, Step: &apiv1.Step{
			JobId: order.GetJob().GetId(), Id: id, FinalState: apiv1.StepState_STEP_STATE_CANCELLED, EndSentence: lostWorkMessage,
		}})
	}
	if len(ends) == 0 || order.GetWant() != nodev1.WorkState_WORK_STATE_RUNNING {
		return order
	}
	order = proto.CloneOf(order)
	order.Steps = append(order.Steps, ends...)
	return order
}

// reportRollback keeps the node's conditions up to date; lost are the jobs whose work is being ended.
func (t *Tracker) reportRollback(lost []uint32) {
	r := &t.rollback
	slices.Sort(lost)
	for _, job := range lost {
		if !slices.Contains(r.ended, job) {
			t.cfg.Log.Error("terminating a job that is missing from the controllers' rolled-back state", "job", job)
			r.since, r.ended = cmp.Or(r.since, clustertime.Now()), append(r.ended, job)
		}
	}
	if r.since.IsZero() {
		return
	}
	reason := "state rollback detected on the controllers"
	if len(r.ended) > 0 {
		reason += fmt.Sprintf("; jobs missing from the restored state were terminated here: %v", r.ended[:min(len(r.ended), maxNamedJobs)])
	}
	found := []*apiv1.Condition{{
		Owner: ownerHistory, Code: codeRolledBack, Severity: conditions.Info, Reason: health.Line(reason), Clears: "see `muster cluster status`",
		Since: timestamppb.New(r.since), Expires: timestamppb.New(r.since.Add(rollbackShownFor)),
	}}
	if len(lost) > 0 {
		found = append(found, &apiv1.Condition{
			Owner: ownerHistory, Code: codeUnknownWork, Severity: conditions.Degraded, Since: timestamppb.New(r.since),
			Reason: fmt.Sprintf("jobs that the controllers do not know are being ended: %v", lost[:min(len(lost), maxNamedJobs)]),
			Clears: "nothing starts here until their processes are gone",
		})
	}
	t.cfg.Conditions.Replace(ownerHistory, found)
}
