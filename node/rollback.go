package node

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/health"
	"github.com/muster-hpc/muster/node/internal/conditions"
	"github.com/muster-hpc/muster/ops/host/clustertime"
)

// When the controllers find that their state went back in time, they begin a new incarnation. Work of an earlier incarnation that
// the complete set of orders does not name was placed in the lost part of the history: the controllers count its devices as free and
// nobody can cancel it. The agent ends such work, and admits nothing new until it is gone. The rule needs no memory, so it also holds
// across a restart of the agent. After a restore such work may still be adopted; see restore_late.go.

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

// rollback is what the agent has noticed of the last rollback. Guarded by Agent.mu.
type rollback struct {
	// incarnation is that of the orders. Unlike control.holds it stays while the node joins again.
	incarnation uint64
	// since is zero if it has noticed none.
	since time.Time
	// ended are the jobs whose work the agent ended.
	ended []uint32
}

// noteIncarnation notices that a new incarnation has begun. a.mu is held.
func (a *Agent) noteIncarnation(before, now *logv1.Position) {
	if before.GetRevision() == nil || now.GetRevision().GetIncarnation() <= before.GetRevision().GetIncarnation() {
		return
	}
	a.rollback = rollback{}
	if !a.noteRestore(before, now) {
		a.log.Warn("the controllers' state was rolled back; jobs that are missing from it will be terminated",
			"seen_index", before.GetRevision().GetIndex(), "seen_job_id", before.GetLastJobId(), "incarnation", now.GetRevision().GetIncarnation())
		a.rollback.since = clustertime.Now()
	}
	for _, at := range a.attempts {
		at.settled = a.boot() // the exits of steps are reported again before an attempt is reported gone
	}
}

// isBeforeRollback reports whether an attempt is of an earlier incarnation than the orders. a.mu is held.
func (a *Agent) isBeforeRollback(key attemptKey) bool {
	return key.incarnation < a.rollback.incarnation
}

// wasSignalledBeforeRollback reports whether a step of an attempt from before a rollback got the signal of a grace period. The
// controllers may have lost the notice and that step, so the script's end has to say it. a.mu is held.
func (a *Agent) wasSignalledBeforeRollback(key attemptKey) bool {
	at := a.attempts[key]
	return at != nil && a.isBeforeRollback(key) && at.wasGraceSignalled()
}

// orders are what the controllers desire, and the ends of lost work. a.mu is held.
func (a *Agent) orders() []*nodev1.DesiredAttempt {
	desired := a.control.desired
	if holds := a.control.holds; holds != nil {
		a.rollback.incarnation = holds.GetIncarnation()
	}
	if a.restore.open != nil {
		return a.ordersDuringRestore(desired)
	}
	if a.rollback.incarnation <= 1 {
		return desired
	}
	ordered := make(map[attemptKey]*nodev1.DesiredAttempt, len(desired))
	for _, order := range desired {
		ordered[keyOf(order.GetJob().GetId(), order.GetFence())] = order
	}
	var orders []*nodev1.DesiredAttempt
	var lost []uint32
	var kept []attemptKey
	for key, at := range a.attempts {
		if !a.isBeforeRollback(key) || at.record.GetReaped() || a.ofEarlierBoot(at) {
			continue
		}
		switch order := ordered[key]; {
		case order == nil && a.mayBeAdoptedLate(key, at):
			kept = append(kept, key)
		case order == nil:
			orders = append(orders, at.endOrder())
			lost = append(lost, key.job)
		case at.isNamesakeOf(order):
			lost = append(lost, key.job)
		}
	}
	for _, order := range desired {
		key := keyOf(order.GetJob().GetId(), order.GetFence())
		at := a.attempts[key]
		switch {
		case at == nil && len(lost) > 0: // its devices may still be in use
		case at == nil && len(kept) > 0 && order.GetWant() != nodev1.WorkState_WORK_STATE_ENDED:
		case at != nil && a.isBeforeRollback(key):
			orders = append(orders, at.withLostStepsEnded(order))
		default:
			orders = append(orders, order)
		}
	}
	a.keepForAdoption(kept)
	a.reportRollback(lost)
	return orders
}

// recordedOrder is the order under which one of the attempt's steps was prepared; nil if there is none.
func (at *attempt) recordedOrder() *nodev1.DesiredAttempt {
	for _, s := range at.steps {
		if order := s.record.GetOrder(); order != nil {
			return order
		}
	}
	return at.admitted
}

// endOrder is an order to end the attempt.
func (at *attempt) endOrder() *nodev1.DesiredAttempt {
	order := &nodev1.DesiredAttempt{Job: &apiv1.Job{Id: at.record.GetJobId(), Owner: at.record.GetOwner()}, KillGraceS: defaultKillGraceS}
	if recorded := at.recordedOrder(); recorded != nil {
		order = proto.CloneOf(recorded)
	}
	order.Fence, order.Want, order.EndSentence = at.record.GetFence(), nodev1.WorkState_WORK_STATE_ENDED, lostWorkMessage
	order.Steps, order.Signals = nil, nil
	return order
}

// isNamesakeOf reports whether an order to end was meant for another placement, which got the same job id and fence before the rollback
// was noticed. The order ends the attempt here, but the controllers do not know which devices that frees.
func (at *attempt) isNamesakeOf(order *nodev1.DesiredAttempt) bool {
	recorded := at.recordedOrder()
	if recorded == nil || order.GetWant() != nodev1.WorkState_WORK_STATE_ENDED {
		return false
	}
	return !slices.Equal(recorded.GetCpuMask(), order.GetCpuMask()) || !slices.Equal(recorded.GetGpuMask(), order.GetGpuMask())
}

// withLostStepsEnded adds to the order of an attempt that goes on the ends of steps that the controllers do not know.
func (at *attempt) withLostStepsEnded(order *nodev1.DesiredAttempt) *nodev1.DesiredAttempt {
	var ends []*nodev1.DesiredStep
	for id, s := range at.steps {
		isOrdered := slices.ContainsFunc(order.GetSteps(), func(want *nodev1.DesiredStep) bool { return want.GetStep().GetId() == id })
		if isOrdered || s.phase.over() {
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

// reportRollback keeps the node's conditions up to date; lost are the jobs whose work is being ended. a.mu is held.
func (a *Agent) reportRollback(lost []uint32) {
	r := &a.rollback
	slices.Sort(lost)
	for _, job := range lost {
		if !slices.Contains(r.ended, job) {
			a.log.Error("terminating a job that is missing from the controllers' rolled-back state", "job", job)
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
	a.health.conditions.Replace(ownerHistory, found)
}
