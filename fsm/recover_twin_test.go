package fsm

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// This file has what the walks and the twin know of recovery: what follows on failures, kept nodes and spares, ledgers, suspects and faults.

// twinEntry is a checkpoint.
type twinEntry struct {
	path, hash   string
	step         uint64
	attempt      uint32
	torn, pruned bool
}

// follow says what follows on a failure by class. hold means that a budget is used up, or that the user wants it so.
func (w *twin) follow(j *twinJob, a *twinAttempt, class apiv1.FailureClass) (action apiv1.RecoveryAction, stalled uint32) {
	tries, isFree := uint32(0), class == classPreemption || class == classControlPlane
	if class == classControlPlane {
		class = classHardware
	}
	for _, r := range j.spec.Recovery.GetRules() {
		if r.Failure == class {
			action, tries = r.Action, r.Tries
		}
	}
	if action == 0 {
		action = actionFail
		if j.spec.Requeue && (class == classHardware || class == classHang) {
			action = actionInPlace
		} else if j.spec.Requeue && class == classPreemption {
			action = actionRequeue
		}
	}
	if action == actionFail || !a.started || isFree {
		return action, j.stalled
	}
	if stalled = j.stalled + 1; w.advanced(j, a) {
		stalled = 0
	}
	if action == actionHold {
		return action, stalled
	}
	if tries > 0 && j.classes[class] >= tries {
		return actionHold, stalled
	}
	if stalled > 3 {
		return actionHold, 3
	}
	return action, stalled
}

func (w *twin) advanced(j *twinJob, a *twinAttempt) bool {
	if len(j.ledger) == 0 {
		return a.endedMs/1000-a.startMs/1000 >= 600
	}
	own, before := -1, -1
	for _, e := range j.ledger {
		if e.torn || e.pruned {
			continue
		} else if e.attempt == a.number {
			own = max(own, int(e.step))
		} else if e.attempt < a.number {
			before = max(before, int(e.step))
		}
	}
	return own > before || own == 0 && before == 0
}

// charge charges a failure to a node.
func (w *twin) charge(number uint32) {
	n := w.nodes[number]
	if n == nil || n.untested {
		return
	}
	n.untested = true
	n.faults = append(n.faults, w.ms)
	recent := 0
	for _, ms := range n.faults {
		if ms/1000 > w.ms/1000-7*86400 {
			recent++
		}
	}
	w.drainAt(n, recent >= 3)
}

// open returns the attempt that a fence names if it may enter checkpoints.
func (w *twin) open(job uint32, f *apiv1.Fence) (*twinJob, *twinAttempt) {
	j, a := w.fenced(job, f)
	if a == nil || !a.started || a.state == attemptEnded {
		return nil, nil
	}
	return j, a
}

func (w *twin) commit(c *logv1.CommitCheckpoint, p *apiv1.Principal) string {
	j := w.jobs[c.Checkpoint.JobId]
	if j == nil {
		return "JOB_UNKNOWN"
	}
	if !mayTouch(p, j) {
		return "PERMISSION_DENIED"
	}
	_, a := w.open(j.id, c.Checkpoint.Fence)
	if a == nil {
		return "FENCE_STALE"
	}
	w.enter(j, a, c.Checkpoint)
	return ""
}

// before returns the attempt before one, or nil.
func (j *twinJob) before(a *twinAttempt) *twinAttempt {
	if a.number == 1 {
		return nil
	}
	return j.attempts[a.number-2]
}

// enter enters a checkpoint of an attempt; nil if it is older than all.
func (w *twin) enter(j *twinJob, a *twinAttempt, c *apiv1.Checkpoint) {
	e := &twinEntry{path: c.Path, hash: c.ManifestHash, step: c.Step}
	if a != nil {
		e.attempt = a.number
	}
	i := slices.IndexFunc(j.ledger, func(o *twinEntry) bool { return o.path == e.path })
	if i >= 0 {
		if old := j.ledger[i]; old.hash == e.hash && old.step == e.step {
			if !old.torn && !old.pruned {
				return
			}
			e.attempt = old.attempt
		}
		j.ledger = slices.Delete(j.ledger, i, i+1)
	}
	j.ledger = append(j.ledger, e)
	if a == nil || a.live() || a.final != jobPending || j.stalled == 0 || slices.Contains([]apiv1.FailureClass{classLaunch, classRequeued, classPreemption, classControlPlane}, a.class) {
		return
	}
	action, stalled := w.follow(j, a, a.class)
	if stalled > 0 {
		return
	}
	j.stalled = 0
	if j.last() != a {
		return
	}
	if a.action == actionHold {
		j.held = 0
	}
	w.act(j, a, action)
}

// act draws the conclusions from what follows on a failure.
func (w *twin) act(j *twinJob, a *twinAttempt, action apiv1.RecoveryAction) {
	if action != a.action { // What was given back stays so.
		a.action, a.keeping = action, action == actionInPlace
	}
	j.ahead = action == actionFront || action == actionInPlace
	if action == actionHold {
		j.held = 1
	}
}

func (w *twin) change(r *apiv1.UpdateCheckpointRequest, p *apiv1.Principal) string {
	j := w.jobs[r.JobId]
	if j == nil {
		return "JOB_UNKNOWN"
	}
	if !mayTouch(p, j) {
		return "PERMISSION_DENIED"
	}
	for _, e := range j.ledger {
		if e.path != r.Path {
			continue
		}
		if _, prunes := r.Change.(*apiv1.UpdateCheckpointRequest_Pruned); !prunes {
			e.torn = true
		} else if e == w.best(j) && !Ended(j.state) {
			return "CHECKPOINT_NEEDED"
		} else {
			e.pruned = true
		}
		return ""
	}
	return "CHECKPOINT_UNKNOWN"
}

// best returns the checkpoint that an attempt resumes from.
func (w *twin) best(j *twinJob) *twinEntry {
	var best *twinEntry
	for _, e := range j.ledger {
		if !e.torn && !e.pruned && (best == nil || e.step >= best.step) {
			best = e
		}
	}
	return best
}

func (w *twin) suspect(c *logv1.SuspectNode) string {
	n := w.nodes[c.Node]
	switch {
	case n == nil:
		return "NODE_UNKNOWN"
	case n.epoch != c.Epoch:
		return "NODE_EPOCH"
	case !n.up:
		return "NODE_DOWN"
	}
	n.suspect = c.Suspect
	return ""
}

func (w *twin) release(c *logv1.ReleaseNodes) string {
	j := w.jobs[c.JobId]
	switch {
	case j == nil || c.Attempt == 0 || int(c.Attempt) > len(j.attempts):
		return "ATTEMPT_UNKNOWN"
	case j.attempts[c.Attempt-1].live():
		return "ATTEMPT_LIVE"
	}
	j.attempts[c.Attempt-1].giveUp()
	return ""
}

// giveUp gives back everything that is kept.
func (a *twinAttempt) giveUp() {
	if a != nil {
		a.keeping = false
		clear(a.kept)
	}
}

// good reports whether what is kept on a node could be used.
func (w *twin) good(number uint32, s twinShare) bool {
	n := w.nodes[number]
	return n.up && !n.drain && n.epoch == s.epoch && n.out()&s.gpus == 0
}

// settle gives back what is of no use any more.
func (w *twin) settle() {
	for _, j := range w.jobs {
		for _, a := range j.attempts {
			maps.DeleteFunc(a.kept, func(number uint32, s twinShare) bool { return !w.good(number, s) })
			if j.state == jobPending && len(a.kept) == 0 {
				a.keeping = false
			}
		}
	}
}

// reaped accounts for an attempt on a node that says so itself: then it may be kept.
func (w *twin) reaped(j *twinJob, a *twinAttempt, node uint32) {
	s := a.shares[node]
	if a.keeping && a.state == attemptEnding && w.good(node, s) && !w.nodes[node].suspect && a.fault != node && !slices.Contains(a.unprepared, node) {
		a.kept[node] = s
	}
	w.account(j, a, node)
}

// pictures of recovery: the same from the twin and from the state.
func (w *twin) recoveryPicture(b *strings.Builder, j *twinJob) {
	fmt.Fprintf(b, " ahead=%t stalled=%d classes=%v\n", j.ahead, j.stalled, j.classes)
	for _, a := range j.attempts {
		fmt.Fprintf(b, " %d action=%s keeping=%t kept=%v resume=%s\n", a.number, a.action, a.keeping, slices.Sorted(maps.Keys(a.kept)), a.resume)
	}
	for _, e := range j.ledger {
		fmt.Fprintf(b, " checkpoint %s %d by %d torn=%t pruned=%t\n", e.path, e.step, e.attempt, e.torn, e.pruned)
	}
}

func recoveryPictureOf(b *strings.Builder, v *View, j *apiv1.Job) {
	classes := make(map[apiv1.FailureClass]uint32)
	for _, c := range j.Status.RestartsByClass {
		classes[c.Failure] = c.Count
	}
	fmt.Fprintf(b, " ahead=%t stalled=%d classes=%v\n", j.Status.Ahead, j.Status.StalledRestarts, classes)
	for a := range v.Attempts(j.Id) {
		var kept []uint32
		for _, l := range a.Kept {
			kept = append(kept, l.Node)
		}
		slices.Sort(kept)
		fmt.Fprintf(b, " %d action=%s keeping=%t kept=%v resume=%s\n", a.Number, a.Action, a.KeepUntil != nil, kept, a.Resume.GetPath())
	}
	for _, e := range v.Ledger(j.Id) {
		fmt.Fprintf(b, " checkpoint %s %d by %d torn=%t pruned=%t\n", e.Path, e.Step, e.Fence.Attempt, e.Torn, e.Pruned)
	}
}

// policy is a recovery policy with some rules.
func (w *walk) policy() *apiv1.RecoveryPolicy {
	p := &apiv1.RecoveryPolicy{}
	for _, class := range []apiv1.FailureClass{classHardware, apiv1.FailureClass_FAILURE_CLASS_USER_CODE, apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT, classHang} {
		if w.chance(60) {
			p.Rules = append(p.Rules, &apiv1.RecoveryRule{Failure: class, Action: apiv1.RecoveryAction(w.rng.Intn(6)), Tries: uint32(w.rng.Intn(2))})
		}
	}
	return p
}

// again places a job that keeps nodes: on some of them, and on others, sometimes with spares.
func (w *walk) again() *logv1.Place {
	var keeping []*apiv1.Attempt
	for a := range w.m.s.Keeping() {
		keeping = append(keeping, a)
	}
	if len(keeping) == 0 {
		return nil
	}
	a := pick(w, keeping)
	var nodes []uint32
	cpus, gpus := uint64(1), uint64(0)
	for _, l := range a.Kept {
		if w.chance(80) {
			nodes, cpus, gpus = append(nodes, l.Node), l.CpuMask[0], append(l.GpuMask, 0)[0]
		}
	}
	if more := uint32(1 + w.rng.Intn(w.m.s.NodeCount())); len(nodes) == 0 || w.chance(50) && !slices.Contains(nodes, more) {
		nodes = append(nodes, more)
	}
	return &logv1.Place{JobId: a.JobId, Attempt: a.Number + 1, PlacementNumber: 1, Partition: "main", Placement: w.placement(cpus, gpus, nodes...)}
}

// spare gives a placement a spare node that it does not run on.
func (w *walk) spare(op *logv1.Place) {
	if spare := uint32(1 + w.rng.Intn(w.m.s.NodeCount())); w.chance(30) && !slices.Contains(records.NodesOf(op.Placement), spare) {
		op.Spares = w.placement(op.Placement.Groups[0].CpuMask[0], op.Placement.Groups[0].GpuMask[0], spare)
	}
}

// checkpoint belongs to the job's only series: the twin models neither several series nor jobs that share a directory.
func (w *walk) checkpoint(job uint32) *apiv1.Checkpoint {
	step := uint64(w.rng.Intn(8))
	path := fmt.Sprintf("/c/job%d/step-%d", job, step)
	return &apiv1.Checkpoint{Path: path, Step: step, ManifestHash: hashOf([]byte(fmt.Sprint(w.rng.Intn(2)))), Verdict: 1}
}

// recovering makes an operation of recovery.
func (w *walk) recovering() (*apiv1.Principal, proto.Message) {
	a := w.someAttemptIn(attemptRunning)
	if w.chance(10) {
		a = w.someAttemptIn(attemptPreparing) // Its first node tells what the last attempt could not.
	}
	if a == nil {
		return nil, nil
	}
	job := w.m.s.Job(a.JobId)
	owner := pick(w, []*apiv1.Principal{{Kind: userKind, Uid: job.Owner.Uid, Name: job.Owner.User}, bob, root})
	switch x := w.rng.Intn(12); {
	case x < 4:
		c := w.checkpoint(a.JobId)
		c.JobId, c.Fence = a.JobId, w.fence(a)
		if owner == root { // only the job's owner commits
			owner = &apiv1.Principal{Kind: userKind, Uid: job.Owner.Uid, Name: job.Owner.User}
		}
		return owner, &logv1.CommitCheckpoint{Checkpoint: c}
	case x < 5:
		r := &apiv1.UpdateCheckpointRequest{JobId: a.JobId, Path: w.checkpoint(a.JobId).Path, Change: &apiv1.UpdateCheckpointRequest_Torn{Torn: true}}
		if ledger := w.m.s.Ledger(a.JobId); len(ledger) > 0 {
			r.Path = pick(w, ledger).Path
		}
		if w.chance(70) {
			r.Change = &apiv1.UpdateCheckpointRequest_Pruned{Pruned: true}
		}
		return owner, &logv1.UpdateCheckpoint{Request: r}
	case x < 7:
		n := w.m.s.Node(uint32(1 + w.rng.Intn(w.m.s.NodeCount())))
		return member, &logv1.SuspectNode{Node: n.Number, Epoch: n.Epoch - uint32(w.rng.Intn(10)/9), Suspect: w.chance(15)}
	case x < 8:
		return member, &logv1.ReleaseNodes{JobId: a.JobId, Attempt: a.Number}
	default:
		n := w.m.s.Node(pick(w, slices.Concat(a.Unaccounted, records.NodesOf(a.Placement))))
		line := &logv1.TaskReport{JobId: a.JobId, Fence: w.fence(a)}
		if x < 11 {
			line.Event = &logv1.TaskReport_CheckpointSeen{CheckpointSeen: &logv1.CheckpointSeen{Checkpoint: w.checkpoint(a.JobId)}}
		} else {
			line.Event = &logv1.TaskReport_Hung{Hung: &logv1.Hung{SilentS: 5}}
		}
		return member, &logv1.ReportTasks{Node: n.Number, Epoch: n.Epoch, Instance: n.Instance, Reports: []*logv1.TaskReport{line}}
	}
}

// looked is what the first node of an attempt found when it looked at the checkpoints again: sometimes the newest is torn.
func (w *walk) looked(job uint32) *logv1.ResumeCheck {
	entries := slices.Clone(w.m.s.Ledger(job))
	if len(entries) == 0 || w.chance(20) {
		return nil
	}
	slices.SortStableFunc(entries, func(a, b *apiv1.Checkpoint) int { return cmp.Compare(b.Step, a.Step) })
	r := &logv1.ResumeCheck{}
	for _, e := range entries {
		if w.chance(70) {
			r.Path = e.Path
			break
		}
		r.Torn, r.Reasons = append(r.Torn, e.Path), append(r.Reasons, "a shard is missing")
	}
	if w.chance(3) {
		r.Path = "/elsewhere"
	}
	return r
}

// noteRecovery counts what of recovery the walks come across.
func (c launchCounts) noteRecovery(w *walk, cmd *logv1.Command, r *logv1.Result) {
	switch reason := r.Refusal.GetReason(); reason {
	case "NODE_SUSPECT", "NODE_UNTESTED", "NODE_UNACCOUNTED", "ATTEMPT_UNACCOUNTED", "FENCE_STALE", "CHECKPOINT_NEEDED":
		c[reason]++
	case "":
		if p := cmd.GetPlace(); p != nil {
			for before := range w.m.s.Unconcluded(p.JobId) {
				if before.Number < p.Attempt {
					c["placed before the last attempt was accounted for"]++
				}
			}
			if p.Spares != nil {
				c["spare"]++
			}
		}
		if s := cmd.GetStartAttempt(); s != nil && w.m.s.Attempt(s.JobId, s.Fence.Attempt).Resume != nil {
			c["resumed"]++
		}
	}
	for a := range w.m.s.Keeping() {
		if len(a.Kept) > 0 {
			c["survivors kept"]++
		}
	}
}

func (c launchCounts) checkRecovery(t *testing.T) {
	for _, what := range []string{
		"NODE_SUSPECT", "NODE_UNTESTED", "NODE_UNACCOUNTED", "ATTEMPT_UNACCOUNTED", "FENCE_STALE", "CHECKPOINT_NEEDED", "spare", "resumed", "survivors kept",
		"placed before the last attempt was accounted for",
	} {
		if c[what] == 0 {
			t.Errorf("no walk has seen: %s", what)
		}
	}
}
