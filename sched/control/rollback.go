package control

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/sched/control/internal/liveness"
)

// Bounds around a state that went back in time.
const (
	// coldAfter is the time without a leader after which disks may have been replaced. A failover takes about a second.
	coldAfter = 5 * time.Second
	// rollbackJobIDGap is skipped beyond the highest job id that a node has seen, for jobs submitted after its last Sync.
	rollbackJobIDGap = 100_000
	// maxJobIDSkip and maxIncarnationSkip bound what the word of one node does to job ids and to the incarnation.
	maxJobIDSkip       = 1_000_000
	maxIncarnationSkip = 1_000
	// rollbackSpacing is the least time between two new incarnations in a term, so that a faulty node cannot use up job ids.
	rollbackSpacing = time.Minute
	// rollbackAlarmFor is how long a rollback is an alarm, enough for a weekend.
	rollbackAlarmFor = 72 * time.Hour
	// lostWorkWait bounds how long placements wait for nodes to end work that the state does not know.
	// That work may be a later attempt of a job that would start elsewhere.
	lostWorkWait = 2 * time.Minute
	// conditionDelay is the time for a node's conditions to reach the state after its Sync.
	conditionDelay = 500 * time.Millisecond
	// coldStartPoll is how often a cold leader looks at what it waits for; alarmPoll how often alarms are brought up to date.
	coldStartPoll = 20 * time.Millisecond
	alarmPoll     = time.Second
)

// codeUnknownWork is the condition of a node that is ending work which the state does not know.
const codeUnknownWork = "UNKNOWN_WORK"

// rollbackCheck is what a leader knows about its state being the newest one.
type rollbackCheck struct {
	// confirmed is closed when job ids may be given out.
	confirmed chan struct{}
	// checking has room for one CheckHistory at a time: the second must see the incarnation that the first began.
	checking chan struct{}
	// rollback is the last one found in this term.
	rollback atomic.Pointer[logv1.Rollback]
	// alarmMu orders updates of the alarm.
	alarmMu sync.Mutex
	// inventories are the nodes' reports while a restore is open.
	inventories inventories
}

// AwaitHistory returns when job ids may be given out. A leader elected after a time without one may run on an old copy of the state,
// so it waits until more than half of the nodes that are up have been heard, or for a lease. Errors: ErrNotLeading; those of ctx.
func (c *Control) AwaitHistory(ctx context.Context) error {
	r, err := c.current()
	if err != nil {
		return err
	}
	select {
	case <-r.rollbackCheck.confirmed:
		return nil
	case <-r.ctx.Done():
		return ErrNotLeading
	case <-ctx.Done():
		return fmt.Errorf("wait for nodes to confirm the state: %w", ctx.Err())
	}
}

// CheckHistory compares what an agent has seen with the newest state. If the state has not been there, it went back in time: a new
// incarnation begins, with job ids above those that may have been used. Errors: *RefusedError; ErrNotLeading; those of Propose.
func (c *Control) CheckHistory(ctx context.Context, request *peerv1.CheckHistoryRequest) error {
	r, err := c.current()
	if err != nil {
		return err
	}
	seen := request.GetSeen()
	if fsm.HasReached(c.cfg.Replica.View(), seen) {
		return nil
	}
	select {
	case r.rollbackCheck.checking <- struct{}{}:
		defer func() { <-r.rollbackCheck.checking }()
	case <-ctx.Done():
		return fmt.Errorf("wait for the check of another node's position: %w", ctx.Err())
	}
	index, err := r.committed(ctx, 0) // a deposed leader must not judge by its own state
	if err != nil {
		return err
	}
	v, err := c.cfg.Replica.WaitIndex(ctx, index)
	if err != nil || fsm.HasReached(v, seen) {
		return err
	}
	if refusal := r.doubtRollback(v, request); refusal != nil {
		return &RefusedError{refusal}
	}
	return r.beginIncarnation(ctx, v, request)
}

// doubtRollback says why a node's position is not believed, or returns nil.
func (r *leaderTerm) doubtRollback(v *fsm.View, request *peerv1.CheckHistoryRequest) *apiv1.ErrorDetail {
	name, seen := request.GetNode(), request.GetSeen()
	refuse := func(format string, args ...any) *apiv1.ErrorDetail {
		return &apiv1.ErrorDetail{Reason: "POSITION_INVALID", Subject: "node " + name, Sentence: fmt.Sprintf(format, args...)}
	}
	if seen.GetRestoredIncarnation() > v.Incarnation() {
		return refuse("node %s has seen a restore that began incarnation %d, and this state is from before it", name, seen.GetRestoredIncarnation())
	}
	if seen.GetRevision().GetIncarnation() > v.Incarnation()+maxIncarnationSkip {
		return refuse("node %s has seen incarnation %d and the cluster is in %d; its records are wrong: stop its agent and run `muster-agent leave`",
			name, seen.GetRevision().GetIncarnation(), v.Incarnation())
	}
	if last := r.rollbackCheck.rollback.Load(); last != nil && time.Since(clustertime.ToLocal(last.Time.AsTime())) < rollbackSpacing {
		return refuse("node %s reports another lost state within %v of the last rollback; it retries automatically", name, rollbackSpacing)
	}
	return nil
}

// beginIncarnation leaves the lost history behind: revisions and fences from here on are above every one that an agent has seen.
func (r *leaderTerm) beginIncarnation(ctx context.Context, v *fsm.View, request *peerv1.CheckHistoryRequest) error {
	seen, found := request.GetSeen(), fsm.PositionOf(v)
	used := min(uint64(max(seen.GetLastJobId(), found.LastJobId)), uint64(found.LastJobId)+maxJobIDSkip)
	above := uint32(min(used+rollbackJobIDGap, uint64(^uint32(0))-2))
	rollback := &logv1.Rollback{Time: stamp(now(v)), Node: request.GetNode(), Found: found, NextJobId: above + 1,
		Seen: &logv1.Position{Revision: &apiv1.Revision{
			Incarnation: seen.GetRevision().GetIncarnation(), Index: seen.GetRevision().GetIndex(),
		}, LastJobId: seen.GetLastJobId()}}
	bootstrap := &logv1.Bootstrap{Incarnation: max(v.Incarnation(), seen.GetRevision().GetIncarnation()) + 1, JobIdsAbove: above, Rollback: rollback}
	// The agent may stop waiting; the decision must still be followed to its end.
	result, err := r.decide(r.ctx, &logv1.Command{Op: &logv1.Command_Bootstrap{Bootstrap: bootstrap}})
	if err != nil {
		return fmt.Errorf("start incarnation %d: %w", bootstrap.Incarnation, err)
	}
	if result.GetRefusal() != nil {
		return &RefusedError{result.Refusal}
	}
	r.rollbackCheck.rollback.Store(rollback)
	r.updateRollbackAlarm()
	_, err = r.cfg.Replica.WaitIndex(ctx, result.GetRevision().GetIndex())
	return err
}

// lastRollback returns the newest rollback that the state or this term knows; nil if there is none.
func (r *leaderTerm) lastRollback() *logv1.Rollback {
	if rollback := r.rollbackCheck.rollback.Load(); rollback != nil {
		return rollback
	}
	return r.cfg.Replica.View().Rollback()
}

func (r *leaderTerm) updateRollbackAlarm() {
	r.rollbackCheck.alarmMu.Lock()
	defer r.rollbackCheck.alarmMu.Unlock()
	rollback := r.lastRollback()
	if rollback.GetNode() == "" || time.Since(clustertime.ToLocal(rollback.Time.AsTime())) > rollbackAlarmFor {
		r.alarm("rollback", "")
		return
	}
	r.alarm("rollback", fmt.Sprintf("state rollback detected at %s: node %s had seen log index %d and job %d, the controllers had index %d and "+
		"job %d. Was a controller started from an old copy of its disk? Later jobs and changes are lost, and nodes terminate jobs that are "+
		"missing from the state (`muster nodes show NODE`). Job ids continue at %d",
		rollback.Time.AsTime().Format(time.RFC3339), rollback.Node, rollback.Seen.GetRevision().GetIndex(), rollback.Seen.GetLastJobId(),
		rollback.Found.GetRevision().GetIndex(), rollback.Found.GetLastJobId(), rollback.NextJobId))
}

// watchRollbacks keeps the alarms about rollbacks and about followers that do not catch up.
func (r *leaderTerm) watchRollbacks(ctx context.Context) error {
	for {
		r.updateRollbackAlarm()
		r.alarm("snapshots", r.snapshotLoopMessage())
		if !wake.Sleep(ctx, alarmPoll) {
			return nil
		}
	}
}

// planWhenConfirmed plans once the state is known to be the newest one, or a rollback or restore has been cleaned up.
func (r *leaderTerm) planWhenConfirmed(ctx context.Context) error {
	if r.isCold || records.OpenRestore(r.cfg.Replica.View()) != nil {
		r.awaitNodes(ctx, r.began.Add(liveness.TimingOf(r.cfg.Replica.View()).Lease), func(up, heard, _ int) bool { return up == 0 || 2*heard > up })
	}
	if ctx.Err() != nil {
		return nil
	}
	select {
	case <-r.rollbackCheck.confirmed: // This loop has started again after a panic.
	default:
		close(r.rollbackCheck.confirmed)
	}
	if !r.awaitSettled(ctx) {
		return nil
	}
	if rollback := r.lastRollback(); rollback.GetNode() != "" {
		r.awaitLostWork(ctx, clustertime.ToLocal(rollback.Time.AsTime()))
	}
	return r.plan(ctx)
}

// awaitLostWork waits until nodes have ended the work that a rollback lost: it may be a later attempt of a job that the state would
// start elsewhere. A node that is not heard has self-fenced after the lease and the fence window.
func (r *leaderTerm) awaitLostWork(ctx context.Context, found time.Time) {
	deadline := found.Add(lostWorkWait)
	if time.Now().After(deadline) {
		return
	}
	b := liveness.TimingOf(r.cfg.Replica.View())
	r.awaitNodes(ctx, found.Add(b.Deadline()), func(up, _, echoed int) bool { return echoed == up })
	wake.Sleep(ctx, conditionDelay)
	for hasUnknownWork(r.cfg.Replica.View()) && time.Now().Before(deadline) && wake.Sleep(ctx, coldStartPoll) {
	}
}

// awaitNodes waits until the counts of nodes that are up, that have synced in this term, and that have echoed a grant are enough.
func (r *leaderTerm) awaitNodes(ctx context.Context, deadline time.Time, enough func(up, heard, echoed int) bool) {
	for !enough(r.nodes.CountSynced(r.cfg.Replica.View())) && time.Now().Before(deadline) && wake.Sleep(ctx, coldStartPoll) {
	}
}

func hasUnknownWork(v *fsm.View) bool {
	for n := range v.AilingNodes() {
		if slices.ContainsFunc(n.Conditions, func(c *apiv1.Condition) bool { return c.Code == codeUnknownWork }) {
			return true
		}
	}
	return false
}
