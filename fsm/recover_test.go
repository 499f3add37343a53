package fsm

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// startGang runs a job that recovers by itself on nodes 1 and 2 of four.
func startGang(t *testing.T, spec *apiv1.JobSpec, options ...Option) (*rig, uint32, *apiv1.Fence) {
	r := newRig(t, options...)
	r.boot()
	for i := range 4 {
		r.join(fmt.Sprintf("n%d", i+1), 8, 4)
	}
	spec.Requeue, spec.AutomaticRecovery = true, true
	job := r.submit(alice, spec)
	return r, job, r.start(job, r.placement(0xff, 0xf, 1, 2))
}

// fail ends the present attempt because of node 2, which never says anything again.
func (r *rig) fail(job uint32) {
	r.t.Helper()
	a := r.m.s.Attempt(job, r.m.s.Job(job).Status.Attempt)
	r.must(member, &logv1.EndAttempt{JobId: job, Fence: a.Fence, Failure: classHardware, Sentence: "n2 is dead", FaultNode: 2})
}

func (r *rig) placeOn(job uint32, p *apiv1.Placement) string {
	return r.do(member, &logv1.Place{JobId: job, Attempt: r.m.s.Job(job).Status.Attempt + 1, PlacementNumber: 1, Placement: p, Partition: "main"}).Refusal.GetReason()
}

func TestSurvivorsStayTheJobsUntilItBeginsAgain(t *testing.T) {
	r, job, fence := startGang(t, runSpec())
	other := r.submit(bob, runSpec())
	r.fail(job)
	if got := r.placeOn(job, r.placement(0xff, 0xf, 1, 3)); got == "" {
		t.Error("placed on a node that still runs the old attempt")
	}
	r.report(1, job, fence, &logv1.AttemptReaped{})
	if a := r.m.s.Attempt(job, 1); a.Action != actionInPlace || a.KeepUntil.Seconds != r.ms/1000+300 {
		t.Fatalf("after the failure: %s", text(a))
	}
	if got := r.placeOn(other, r.placement(1, 0, 1)); got != "CPUS_TAKEN" {
		t.Errorf("another job got a survivor: %q", got)
	}
	if kept := slices.Collect(r.check().Keeping()); len(kept) != 1 || len(kept[0].Kept) != 1 || kept[0].Kept[0].Node != 1 {
		t.Fatalf("kept: %v", kept)
	}
	// The next attempt may prepare at once, and starts when nothing can be left of the old one.
	if got := r.placeOn(job, r.placement(0xff, 0xf, 1, 3)); got != "" {
		t.Fatalf("the next attempt was refused: %q", got)
	}
	s := r.status(job)
	if s.State != jobConfiguring || s.Completing || s.Restarts != 1 || !s.Ahead || s.NodeList != "n[1,3]" {
		t.Errorf("placed again: %s", text(s))
	}
	a := r.m.s.Attempt(job, 2)
	start := &logv1.StartAttempt{JobId: job, Fence: a.Fence, Prepared: prepared(a.Placement)}
	if got := r.do(member, start).Refusal.GetReason(); got != "ATTEMPT_UNACCOUNTED" {
		t.Errorf("started beside the old attempt: %q", got)
	}
	r.must(member, &logv1.FenceNode{Node: 2, Epoch: 1, JobId: job, Attempt: 1})
	r.must(member, start)
	if s := r.status(job); s.State != jobRunning || s.Restarts != 1 || s.Ahead || s.RestartsByClass[0].Count != 1 {
		t.Errorf("started again: %s", text(s))
	}
	r.check()
}

func TestASpareIsOwnedAndTakesTheLostNodesPlace(t *testing.T) {
	r, job, fence := startGang(t, runSpec())
	r.must(alice, &logv1.CancelJobs{JobIds: []uint32{job}})
	r.report(1, job, fence, &logv1.AttemptReaped{})
	r.report(2, job, fence, &logv1.AttemptReaped{})
	spec := runSpec()
	spec.Requeue, spec.AutomaticRecovery, spec.Recovery = true, true, &apiv1.RecoveryPolicy{Spares: 1}
	job, other := r.submit(alice, spec), r.submit(bob, runSpec())
	r.must(member, &logv1.Place{JobId: job, Attempt: 1, PlacementNumber: 1, Partition: "main",
		Placement: r.placement(0xff, 0xf, 1, 2), Spares: r.placement(0xff, 0xf, 3)})
	a := r.m.s.Attempt(job, 1)
	r.must(member, &logv1.StartAttempt{JobId: job, Fence: a.Fence, Prepared: prepared(a.Placement)})
	if got := r.placeOn(other, r.placement(1, 0, 3)); got != "CPUS_TAKEN" {
		t.Errorf("another job got a spare node: %q", got)
	}
	if got := r.do(member, &logv1.ReleaseNodes{JobId: job, Attempt: 1}).Refusal.GetReason(); got != "ATTEMPT_LIVE" {
		t.Errorf("the spare of a running job was released: %q", got)
	}
	r.fail(job)
	r.report(1, job, a.Fence, &logv1.AttemptReaped{})
	if got := r.placeOn(job, r.placement(0xff, 0xf, 1, 3)); got != "" {
		t.Errorf("the spare could not take over: %q", got)
	}
	if v := r.check(); v.Node(3).CpusAllocated != 8 || len(v.Attempt(job, 1).Kept) != 0 {
		t.Errorf("after the takeover: %s", text(v.Node(3)))
	}
	// A job that ends gives its spares back.
	r.must(alice, &logv1.CancelJobs{JobIds: []uint32{job}})
	r.check()
}

func TestKeptNodesAreGivenBackWhenTheyAreOfNoUse(t *testing.T) {
	update := func(r *rig, who *apiv1.Principal, job uint32, u *apiv1.UpdateJobRequest) {
		u.JobIds = []uint32{job}
		r.must(who, &logv1.UpdateJobs{Request: u})
	}
	nodes := func(r *rig, u *apiv1.UpdateNodesRequest) {
		u.Names, u.Reason = []string{"n1"}, "why not"
		r.must(root, &logv1.UpdateNodes{Request: u})
	}
	for name, do := range map[string]func(r *rig, job uint32){
		"the time is over": func(r *rig, job uint32) { r.must(member, &logv1.ReleaseNodes{JobId: job, Attempt: 1}) },
		"held": func(r *rig, job uint32) {
			update(r, alice, job, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Hold{Hold: true}})
		},
		"cancelled": func(r *rig, job uint32) { r.must(alice, &logv1.CancelJobs{JobIds: []uint32{job}}) },
		"another partition": func(r *rig, job uint32) {
			update(r, alice, job, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Partition{Partition: "alone"}})
		},
		"drained": func(r *rig, _ uint32) {
			nodes(r, &apiv1.UpdateNodesRequest{Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}})
		},
		"down": func(r *rig, _ uint32) {
			nodes(r, &apiv1.UpdateNodesRequest{Change: &apiv1.UpdateNodesRequest_Down{Down: true}})
		},
		"lost": func(r *rig, _ uint32) { r.must(member, &logv1.LoseNode{Node: 1, Epoch: 1, Sentence: "silent"}) },
		"booted anew": func(r *rig, _ uint32) {
			r.must(agentOf("n1"), &logv1.JoinNode{Spec: nodeSpec("n1", 8, 4), Instance: instance("boot-2", "2"), TakesOver: true})
		},
		"a GPU failed": func(r *rig, _ uint32) {
			r.must(agentOf("n1"), &logv1.ReportHealth{Node: 1, Epoch: 1, Instance: instance("boot-n1", "1"), Conditions: []*apiv1.Condition{
				{Owner: "gpu", Code: "LOST", Severity: conditionFailed, GpuMask: []uint64{2}},
			}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, job, fence := startGang(t, runSpec())
			r.fail(job)
			r.report(1, job, fence, &logv1.AttemptReaped{})
			r.must(member, &logv1.FenceNode{Node: 2, Epoch: 1, JobId: job, Attempt: 1})
			if s := r.status(job); s.State != jobPending || !s.Ahead || r.m.s.Node(1).CpusAllocated != 8 {
				t.Fatalf("before: %s", text(s))
			}
			do(r, job)
			if v := r.check(); v.Node(1).CpusAllocated != 0 || len(slices.Collect(v.Keeping())) != 0 {
				t.Errorf("still kept: %s", text(v.Node(1)))
			}
		})
	}
}

func checkpointAt(step uint64) *apiv1.Checkpoint {
	path := fmt.Sprintf("/ckpt/%d", step)
	return &apiv1.Checkpoint{Path: path, Step: step, ManifestHash: hashOf([]byte(path))}
}

func (r *rig) commit(job uint32, f *apiv1.Fence, step uint64) string {
	c := checkpointAt(step)
	c.JobId, c.Fence = job, f
	return r.do(alice, &logv1.CommitCheckpoint{Checkpoint: c}).Refusal.GetReason()
}

// zombie tells what is wrong with what happens to a checkpoint that is written in the name of an attempt that is over; "" if nothing.
func zombie(t *testing.T, options ...Option) string {
	r, job, fence := startGang(t, runSpec(), options...)
	if got := r.commit(job, fence, 100); got != "" {
		t.Fatal(got)
	}
	r.fail(job)
	if got := r.commit(job, fence, 150); got != "" {
		t.Fatalf("the last checkpoint of an attempt that ends was refused: %s", got)
	}
	r.report(1, job, fence, &logv1.AttemptReaped{})
	r.must(member, &logv1.FenceNode{Node: 2, Epoch: 1, JobId: job, Attempt: 1})
	got := r.commit(job, fence, 200)
	late := checkpointAt(300)
	late.Verdict = 1
	n := r.m.s.Node(2)
	r.must(agentOf("n2"), &logv1.ReportTasks{Node: 2, Epoch: 1, Instance: n.Instance, Reports: []*logv1.TaskReport{
		{JobId: job, Fence: fence, Event: &logv1.TaskReport_CheckpointSeen{CheckpointSeen: &logv1.CheckpointSeen{Checkpoint: late}}},
	}})
	r.start(job, r.placement(0xff, 0xf, 1, 3))
	if resume := r.m.s.Attempt(job, 2).Resume; got != "FENCE_STALE" || resume.GetStep() != 150 || resume.Attempt != 1 {
		return fmt.Sprintf("refusal %q, resumed from %s", got, text(resume))
	}
	r.check()
	return ""
}

func TestACheckpointOfADeadAttemptIsNotResumedFrom(t *testing.T) {
	if wrong := zombie(t); wrong != "" {
		t.Error(wrong)
	}
}

// torn tells from which step a job resumes whose newest checkpoint is torn.
func torn(t *testing.T, options ...Option) uint64 {
	r, job, fence := startGang(t, runSpec(), options...)
	for _, step := range []uint64{100, 200, 300} {
		r.commit(job, fence, step)
	}
	r.fail(job)
	r.report(1, job, fence, &logv1.AttemptReaped{})
	r.must(member, &logv1.FenceNode{Node: 2, Epoch: 1, JobId: job, Attempt: 1})
	p := r.placement(0xff, 0xf, 1, 3)
	r.placeOn(job, p)
	check := &logv1.ResumeCheck{Path: "/ckpt/200", ManifestHash: checkpointAt(200).ManifestHash, Torn: []string{"/ckpt/300"}, Reasons: []string{"a shard is short"}}
	r.must(member, &logv1.StartAttempt{JobId: job, Fence: r.m.s.Attempt(job, 2).Fence, Prepared: prepared(p), Resume: check})
	r.check()
	return r.m.s.Attempt(job, 2).Resume.Step
}

func TestATornCheckpointIsNotResumedFrom(t *testing.T) {
	if got := torn(t); got != 200 {
		t.Errorf("resumed from step %d; 200 is the newest that is whole", got)
	}
}

func TestTheNewestCheckpointOfAJobThatGoesOnIsNotPruned(t *testing.T) {
	r, job, fence := startGang(t, runSpec())
	r.commit(job, fence, 100)
	r.commit(job, fence, 200)
	prune := func(step uint64) string {
		return r.do(alice, &logv1.UpdateCheckpoint{Request: &apiv1.UpdateCheckpointRequest{JobId: job, Path: checkpointAt(step).Path,
			Change: &apiv1.UpdateCheckpointRequest_Pruned{Pruned: true}}}).Refusal.GetReason()
	}
	if got := prune(100) + prune(200); got != "CHECKPOINT_NEEDED" {
		t.Errorf("pruning both: %q", got)
	}
	if got := r.do(bob, &logv1.UpdateCheckpoint{Request: &apiv1.UpdateCheckpointRequest{JobId: job, Path: "/ckpt/200",
		Change: &apiv1.UpdateCheckpointRequest_Pin{Pin: true}}}).Refusal.GetReason(); got != "PERMISSION_DENIED" {
		t.Errorf("bob pinned a checkpoint of alice: %q", got)
	}
	r.must(alice, &logv1.CancelJobs{JobIds: []uint32{job}})
	r.report(1, job, fence, &logv1.AttemptReaped{})
	r.report(2, job, fence, &logv1.AttemptReaped{})
	if got := prune(200); got != "" {
		t.Errorf("pruning after the end: %q", got)
	}
	r.must(member, &logv1.Prune{JobIds: []uint32{job}})
	if r.check().Ledger(job) != nil {
		t.Error("the ledger outlives its job")
	}
}

// again lets a job fail on node 2 and begin again on nodes 1 and 3 or 1 and 4; false if it is held.
func (r *rig) again(job uint32, ranS int64) bool {
	r.t.Helper()
	r.ms += ranS * 1000
	a := r.m.s.Attempt(job, r.m.s.Job(job).Status.Attempt)
	r.must(member, &logv1.EndAttempt{JobId: job, Fence: a.Fence, Failure: classHardware, Sentence: "a switch is dead"})
	for _, n := range records.NodesOf(a.Placement) {
		r.report(n, job, a.Fence, &logv1.AttemptReaped{})
	}
	if r.status(job).Held != 0 {
		return false
	}
	r.start(job, r.placement(0xff, 0xf, 1, 2))
	return true
}

func TestAJobThatMakesNoProgressIsHeld(t *testing.T) {
	r, job, _ := startGang(t, runSpec())
	for i := range 3 {
		if !r.again(job, 60) {
			t.Fatalf("held after %d restarts: %s", i, text(r.status(job)))
		}
	}
	if r.again(job, 60) {
		t.Fatal("a fourth restart without progress")
	}
	s := r.status(job)
	if s.Held != records.HeldByUser || s.Reason != apiv1.WaitReason_WAIT_REASON_JOB_HELD_RECOVERY || !strings.Contains(s.Sentence, "without progress") ||
		r.m.s.Node(1).CpusAllocated != 0 {
		t.Fatalf("held: %s", text(s))
	}
	// Its user lets it go on; and who runs for long enough is not held again.
	r.must(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_Hold{}}})
	r.start(job, r.placement(0xff, 0xf, 1, 2))
	for range 5 {
		if !r.again(job, 600) {
			t.Fatalf("held in spite of progress: %s", text(r.status(job)))
		}
	}
	r.check()
}

// restore goes on with what a snapshot has.
func (r *rig) restore() {
	r.t.Helper()
	next := New()
	if err := next.Restore(bytes.NewReader(snapshotOf(r.t, r.check()))); err != nil {
		r.t.Fatal(err)
	}
	r.m = next
}

func TestBudgetsOutliveARestore(t *testing.T) {
	spec := runSpec()
	spec.Recovery = &apiv1.RecoveryPolicy{Rules: []*apiv1.RecoveryRule{{Failure: classHardware, Action: actionRequeue, Tries: 2}}}
	for name, c := range map[string]struct {
		spec  *apiv1.JobSpec
		ranS  int64
		tries int
	}{"without progress": {runSpec(), 60, 3}, "of a class": {spec, 6000, 2}} {
		r, job, _ := startGang(t, c.spec)
		for i := range c.tries {
			if !r.again(job, c.ranS) {
				t.Fatalf("%s: held after %d restarts: %s", name, i, text(r.status(job)))
			}
			r.restore()
		}
		if r.again(job, c.ranS) {
			t.Errorf("%s: it began again a %dth time: %s", name, c.tries+1, text(r.status(job)))
		}
	}
}

// A node that is lost takes along what it had not told. The first node of the next attempt finds it.
func TestWhatALostNodeSavedLastIsFoundByTheNextAttempt(t *testing.T) {
	r, job, fence := startGang(t, runSpec())
	seen := func(node, job uint32, fence *apiv1.Fence, step uint64) {
		c := checkpointAt(step)
		c.Verdict = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE
		r.report(node, job, fence, &logv1.CheckpointSeen{Checkpoint: c})
	}
	r.fail(job)
	r.report(1, job, fence, &logv1.AttemptReaped{})
	if s := r.status(job); s.Streak.GetExcused() != 1 {
		t.Fatalf("after a failure without progress: %s", text(s))
	}
	p := r.placement(0xff, 0xf, 3, 1)
	r.placeOn(job, p)
	next := r.m.s.Attempt(job, 2).Fence
	seen(3, job, next, 100)
	before := r.check().Revision()
	r.must(member, &logv1.FenceNode{Node: 2, Epoch: 1, JobId: job, Attempt: 1})
	if records.CompareRevisions(r.check().NodeTouched(3), before) <= 0 {
		t.Error("the first node does not learn that nobody writes checkpoints any more")
	}
	r.must(member, &logv1.StartAttempt{JobId: job, Fence: next, Prepared: prepared(p)})
	if resume := r.m.s.Attempt(job, 2).Resume; resume.GetStep() != 100 || resume.Attempt != 1 {
		t.Errorf("resumed from %s", text(resume))
	}
	if s := r.status(job); s.Streak != nil {
		t.Errorf("the attempt before got to step 100: %s", text(s))
	}
	// What is older than the job was written by none of its attempts.
	older := r.submit(alice, runSpec())
	r.placeOn(older, r.placement(0xff, 0xf, 4))
	first := r.m.s.Attempt(older, 1)
	seen(4, older, first.Fence, 7)
	r.must(member, &logv1.StartAttempt{JobId: older, Fence: first.Fence, Prepared: prepared(first.Placement)})
	if a := r.m.s.Attempt(older, 1); a.Resume.GetStep() != 7 || a.Resume.Attempt != 0 {
		t.Errorf("resumed from %s", text(a.Resume))
	}
	r.check()
}

func TestProgressIsWhatTheLedgerSays(t *testing.T) {
	r, job, fence := startGang(t, runSpec())
	r.commit(job, fence, 100)
	for range 4 { // The first made progress.
		if !r.again(job, 6000) {
			t.Fatalf("held too early: %s", text(r.status(job)))
		}
	}
	// The last look at the directories finds that the attempt got further after all: it is not held.
	a := r.m.s.Attempt(job, 5)
	r.must(member, &logv1.EndAttempt{JobId: job, Fence: a.Fence, Failure: classHardware, Sentence: "a switch is dead"})
	r.commit(job, a.Fence, 200)
	r.report(1, job, a.Fence, &logv1.AttemptReaped{})
	r.report(2, job, a.Fence, &logv1.AttemptReaped{})
	if s := r.status(job); s.Held != 0 || s.StalledRestarts != 0 || !s.Ahead || r.m.s.Attempt(job, 5).Action != actionInPlace {
		t.Fatalf("held though it got to step 200: %s", text(s))
	}
	r.check()
}

func TestABudgetOfAClassEndsInAHold(t *testing.T) {
	spec := runSpec()
	spec.Recovery = &apiv1.RecoveryPolicy{Rules: []*apiv1.RecoveryRule{{Failure: classHardware, Action: actionRequeue, Tries: 2}}}
	r, job, _ := startGang(t, spec)
	for range 2 {
		if !r.again(job, 6000) {
			t.Fatalf("two restarts are allowed: %s", text(r.status(job)))
		}
	}
	if r.again(job, 6000) {
		t.Fatalf("a third restart: %s", text(r.status(job)))
	}
	if s := r.status(job); !strings.Contains(s.Sentence, "it restarted 2 times because of failed hardware") {
		t.Errorf("held: %s", s.Sentence)
	}
}

func TestAFailureIsChargedOnceAndThreeDrainTheNode(t *testing.T) {
	r := twoNodes(t)
	for i := range 3 {
		var jobs []uint32
		for cpu := range 2 {
			spec := runSpec()
			spec.Requeue = false
			jobs = append(jobs, r.submit(alice, spec))
			r.start(jobs[cpu], r.placement(1<<cpu, 0, 1))
		}
		for _, job := range jobs {
			a := r.m.s.Attempt(job, 1)
			r.must(member, &logv1.EndAttempt{JobId: job, Fence: a.Fence, Failure: classHardware, Sentence: "the NIC is dead", FaultNode: 1,
				FaultTime: &timestamppb.Timestamp{Seconds: 1}})
			r.report(1, job, a.Fence, &logv1.AttemptReaped{})
			if got := r.m.s.Attempt(job, 1).FaultTime; got != nil {
				t.Errorf("failed before it was placed: %v", got)
			}
		}
		n := r.check().Node(1)
		if len(n.Faults) != i+1 || !n.Untested || n.Drain != (i == 2) {
			t.Fatalf("after failure %d: %s", i+1, text(n))
		}
		if got := r.placeOn(r.submit(alice, runSpec()), r.placement(1, 0, 1)); got != "NODE_UNTESTED" && got != "NODE_DRAINED" {
			t.Errorf("new work on a node that failed: %q", got)
		}
		r.must(agentOf("n1"), &logv1.ReportHealth{Node: 1, Epoch: n.Epoch, Instance: n.Instance, Tested: true})
		r.ms += 3600_000
	}
}

func TestASuspectGetsNoNewWork(t *testing.T) {
	r := twoNodes(t)
	job := r.submit(alice, runSpec())
	r.must(member, &logv1.SuspectNode{Node: 1, Epoch: 1, Suspect: true})
	if got := r.placeOn(job, r.placement(1, 0, 1)); got != "NODE_SUSPECT" {
		t.Errorf("placed on a suspect: %q", got)
	}
	r.must(agentOf("n1"), &logv1.JoinNode{Spec: nodeSpec("n1", 8, 4), Instance: instance("boot-n1", "1")})
	if got := r.placeOn(job, r.placement(1, 0, 1)); got != "" {
		t.Errorf("after it joined again: %q", got)
	}
}

func TestADrainGivesNoticeAndTheJobsAnswerIsKept(t *testing.T) {
	r, job, fence := startGang(t, runSpec())
	drain := func(after uint32) {
		r.must(root, &logv1.UpdateNodes{Request: &apiv1.UpdateNodesRequest{Names: []string{"n2"}, Reason: "a fan",
			Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}, EndWorkAfterS: after}})
	}
	notice := func() *apiv1.Notice { return records.NoticeOf(r.m.s.Attempt(job, 1)) }
	drain(900)
	drain(600)
	if n := notice(); n == nil || n.LeadS != 600 || n.Cause != apiv1.NoticeCause_NOTICE_CAUSE_DRAIN || !strings.Contains(n.Sentence, "a fan") {
		t.Fatalf("the notice is %s", text(n))
	}
	r.must(member, &logv1.NoticeAttempt{JobId: job, Fence: fence, Cause: apiv1.NoticeCause_NOTICE_CAUSE_PREEMPTION, Sentence: "others", LeadS: 60})
	c := checkpointAt(5)
	c.JobId, c.Fence = job, &apiv1.Fence{Attempt: 1}
	r.must(alice, &logv1.CommitCheckpoint{Checkpoint: c, Final: true})
	if n := notice(); n.LeadS != 60 || !n.Saved {
		t.Errorf("the notice is %s", text(n))
	}
	r2, job2, _ := startGang(t, runSpec())
	r, job = r2, job2
	drain(600)
	r.must(root, &logv1.UpdateNodes{Request: &apiv1.UpdateNodesRequest{Names: []string{"n2"}, Change: &apiv1.UpdateNodesRequest_Resume{Resume: true}}})
	if n := notice(); n != nil {
		t.Errorf("the node works again, and the job is still told to end: %s", text(n))
	}
}

// A job that saves at a signal and then queues itself again, as Lightning does, must not end the attempt that follows on it.
func TestAJobQueuesItselfAgainAndItsLeftoversDoNot(t *testing.T) {
	r, job, fence := startGang(t, runSpec())
	requeue := func(attempt uint32) *logv1.Result {
		return r.do(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Attempt: attempt, Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}}})
	}
	if got := requeue(1); len(got.Refusals) != 0 {
		t.Fatalf("from inside: %v", got)
	}
	r.report(1, job, fence, &logv1.AttemptReaped{})
	r.report(2, job, fence, &logv1.AttemptReaped{})
	r.start(job, r.placement(0xff, 0xf, 1, 2))
	if got := requeue(1); len(got.Refusals) != 1 || got.Refusals[0].Reason != "ATTEMPT_STALE" {
		t.Errorf("from a leftover: %v", got)
	}
	if s := r.status(job); s.State != jobRunning || s.Restarts != 1 {
		t.Errorf("the job is %s", text(s))
	}
}

// requeue lets alice queue a job again, from inside of an attempt if that is not 0, and returns the reason of a refusal.
func (r *rig) requeue(job, attempt uint32) string {
	got := r.do(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Attempt: attempt, Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}}})
	if len(got.Refusals) > 0 {
		return got.Refusals[0].Reason
	}
	return ""
}

// A script that queues itself again when it is told to end must not outlive its cancellation.
func TestACancelledJobIsNotQueuedAgainWhileItEnds(t *testing.T) {
	r, job, fence := startGang(t, batchSpec())
	r.must(alice, &logv1.CancelJobs{JobIds: []uint32{job}})
	for _, attempt := range []uint32{1, 0} {
		if got := r.requeue(job, attempt); got != "JOB_ENDED" {
			t.Errorf("with attempt %d: %q", attempt, got)
		}
	}
	r.report(1, job, fence, &logv1.AttemptReaped{})
	r.report(2, job, fence, &logv1.AttemptReaped{})
	if s := r.status(job); s.State != jobCancelled || s.CancelledBy != alice.Uid {
		t.Errorf("the job is %s", text(s))
	}
	if got := r.requeue(job, 0); got != "" || r.status(job).State != jobPending {
		t.Errorf("when all is over: %q, %s", got, text(r.status(job)))
	}
}

func TestAJobThatMayNotBeginAgainIsNotQueuedAgain(t *testing.T) {
	r := twoNodes(t)
	job := r.submit(alice, batchSpec())
	fence := r.start(job, r.placement(1, 0, 1))
	for _, attempt := range []uint32{1, 0} {
		if got := r.requeue(job, attempt); got != "JOB_NOT_REQUEUEABLE" {
			t.Errorf("with attempt %d: %q", attempt, got)
		}
	}
	r.report(1, job, fence, &logv1.StepEnded{StepId: BatchStep, Exits: exits(0, 1, 0, 0)})
	r.report(1, job, fence, &logv1.AttemptReaped{})
	if got := r.requeue(job, 0); got != "JOB_NOT_REQUEUEABLE" || r.status(job).State != apiv1.JobState_JOB_STATE_COMPLETED {
		t.Errorf("after its end: %q, %s", got, text(r.status(job)))
	}
}

func TestAJobThatKeepsQueuingItselfAgainWaitsLongerAndLonger(t *testing.T) {
	r, job, fence := startGang(t, batchSpec())
	again := func(attempt uint32) *apiv1.JobStatus {
		t.Helper()
		if got := r.requeue(job, attempt); got != "" {
			t.Fatal(got)
		}
		r.report(1, job, fence, &logv1.AttemptReaped{})
		r.report(2, job, fence, &logv1.AttemptReaped{})
		return r.status(job)
	}
	number := uint32(1)
	for _, wait := range []int64{2, 4, 8, 16, 32, 64, 128, 128} {
		began := r.ms
		r.ms += 1000
		if s := again(number); s.State != jobPending || s.NotBefore.AsTime().UnixMilli() != began+wait*1000 || s.Reason != apiv1.WaitReason_WAIT_REASON_LAUNCH_BACKOFF {
			t.Fatalf("after attempt %d, not %d s after its start: %s", number, wait, text(s))
		}
		r.ms = began + wait*1000
		fence = r.start(job, r.placement(0xff, 0xf, 1, 2))
		number++
	}
	r.ms += 128_000
	if s := again(number); s.NotBefore != nil || s.Reason != apiv1.WaitReason_WAIT_REASON_UNSPECIFIED {
		t.Errorf("it has run for long, and waits: %s", text(s))
	}
	fence = r.start(job, r.placement(0xff, 0xf, 1, 2))
	if s := again(0); s.NotBefore != nil {
		t.Errorf("somebody else queued it again, and it waits: %s", text(s))
	}
}

// The script of the job runs on another node: it would only see that its srun failed, and the job with it.
func TestAStepThatStoppedItselfIsTheNodesFault(t *testing.T) {
	r, job, fence := startGang(t, batchSpec())
	r.must(alice, &logv1.CreateStep{JobId: job, Spec: &apiv1.StepSpec{Args: []string{"x"}, WorkDir: "/", Resources: &apiv1.ResourceRequest{Ntasks: 2, NodesMin: 2}}})
	step := r.check().Step(job, 1, 0)
	r.must(member, &logv1.StartStep{JobId: job, StepId: 0, Fence: fence, Prepared: prepared(step.Placement)})
	r.report(2, job, fence, &logv1.StepEnded{StepId: 0, Exits: exits(1, 1, 0, 15), Deadline: true})
	a := r.check().Attempt(job, 1)
	if a.State != attemptEnding || a.Failure != classHardware || a.FaultNode != "n2" || a.FinalState != jobPending {
		t.Errorf("the attempt is %s", text(a))
	}
	r.report(1, job, fence, &logv1.StepEnded{StepId: BatchStep, Exits: exits(0, 1, 143, 0)})
	if a := r.check().Attempt(job, 1); a.Failure != classHardware {
		t.Errorf("the script's end changed it to %s", text(a))
	}
}

func TestAHangEndsOnlyWhoAskedForIt(t *testing.T) {
	for _, asked := range []bool{false, true} {
		spec := runSpec()
		if asked {
			spec.Recovery = &apiv1.RecoveryPolicy{Hang: &apiv1.HangDetection{TimeoutS: 60}}
		}
		r, job, fence := startGang(t, spec)
		r.ms += 100_000
		n := r.m.s.Node(1)
		got := r.do(agentOf("n1"), &logv1.ReportTasks{Node: 1, Epoch: 1, Instance: n.Instance, Reports: []*logv1.TaskReport{
			{JobId: job, Fence: fence, Event: &logv1.TaskReport_Progressed{Progressed: &logv1.Progressed{Step: 7}}},
			{JobId: job, Fence: fence, Event: &logv1.TaskReport_Progressed{Progressed: &logv1.Progressed{Step: 9}}},
			{JobId: job, Fence: fence, Event: &logv1.TaskReport_Hung{Hung: &logv1.Hung{SilentS: 60}}},
		}})
		for node := range uint32(2) {
			r.report(node+1, job, fence, &logv1.HangInspected{Number: 1, LastTime: &timestamppb.Timestamp{Seconds: r.ms/1000 - 60}})
		}
		a := r.m.s.Attempt(job, 1)
		if asked != (a.State == attemptEnding) || asked != (len(got.Refusals) == 0) || a.Progress.Step != 7 {
			t.Fatalf("asked: %t, %v, %s", asked, got, text(a))
		}
		if asked {
			r.report(1, job, fence, &logv1.AttemptReaped{})
			r.report(2, job, fence, &logv1.AttemptReaped{})
		}
		if a = r.m.s.Attempt(job, 1); asked && (a.Failure != classHang || a.FaultTime.Seconds != r.ms/1000-60 || a.Action != actionInPlace) {
			t.Errorf("hung: %s", text(a))
		}
	}
}

// The first node judges whether an attempt hangs: its orders must change when another node hears something.
func TestTheFirstNodeLearnsOfProgressElsewhere(t *testing.T) {
	spec := runSpec()
	spec.Recovery = &apiv1.RecoveryPolicy{Hang: &apiv1.HangDetection{}}
	r, job, fence := startGang(t, spec)
	before, n := r.check().NodeTouched(1), r.m.s.Node(2)
	r.must(agentOf("n2"), &logv1.ReportTasks{Node: 2, Epoch: 1, Instance: n.Instance, Reports: []*logv1.TaskReport{
		{JobId: job, Fence: fence, Event: &logv1.TaskReport_Progressed{Progressed: &logv1.Progressed{Step: 7}}},
	}})
	if records.CompareRevisions(r.check().NodeTouched(1), before) <= 0 {
		t.Error("node 1 is not told that node 2 heard of progress")
	}
}

func TestTheFirstTaskThatFailedIsKnown(t *testing.T) {
	r, job, fence := startGang(t, runSpec())
	failed := func(rank uint32, s int64) *apiv1.FailedTask {
		return &apiv1.FailedTask{Rank: rank, Code: 1, Time: &timestamppb.Timestamp{Seconds: s}, LastLines: fmt.Sprint("rank ", rank)}
	}
	r.report(1, job, fence, &logv1.StepEnded{Exits: exits(0, 1, 1, 0), FirstFailure: failed(0, 200)})
	r.report(2, job, fence, &logv1.StepEnded{Exits: exits(1, 1, 1, 0), FirstFailure: failed(1, 100)})
	if f := r.m.s.Step(job, 1, 0).FirstFailure; f.GetRank() != 1 || f.Node != 2 || f.LastLines != "rank 1" {
		t.Errorf("first: %s", text(f))
	}
}

// Most programs save and exit with an error when they are told that their end is near: that is no fault of theirs.
func TestWhoLeavesAfterANoticeMadeWay(t *testing.T) {
	for _, told := range []bool{false, true} {
		spec := runSpec()
		spec.Requeue = true
		r, job, fence := startGang(t, spec)
		if told {
			r.must(member, &logv1.NoticeAttempt{JobId: job, Fence: fence, Cause: apiv1.NoticeCause_NOTICE_CAUSE_DRAIN, Sentence: "a fan", LeadS: 600})
		}
		r.report(1, job, fence, &logv1.StepEnded{Exits: exits(0, 1, 143, 0)})
		r.report(2, job, fence, &logv1.StepEnded{Exits: exits(1, 1, 143, 0)})
		r.report(1, job, fence, &logv1.AttemptReaped{})
		r.report(2, job, fence, &logv1.AttemptReaped{})
		a := r.m.s.Attempt(job, 1)
		if again := a.FinalState == jobPending; again != told || told != (a.Failure == classPreemption && a.EndSentence == "a fan") {
			t.Errorf("told: %t, %s", told, text(a))
		}
	}
}

// At level 2 a failure frees everything and queues the job again, as it always did.
func TestBelowItsLevelNothingIsKept(t *testing.T) {
	r := newRig(t)
	r.bootAt(2)
	r.join("n1", 8, 4)
	r.join("n2", 8, 4)
	spec := runSpec()
	spec.Requeue = true
	job := r.submit(alice, spec)
	fence := r.start(job, r.placement(1, 0, 1, 2))
	r.fail(job)
	r.report(1, job, fence, &logv1.AttemptReaped{})
	if v := r.check(); v.Node(1).CpusAllocated != 0 || v.Node(2).Untested || r.status(job).Ahead {
		t.Errorf("%s; %s", text(v.Node(1)), text(r.status(job)))
	}
	if got := r.do(member, &logv1.SuspectNode{Node: 1, Epoch: 1, Suspect: true}).Refusal.GetReason(); got != "LEVEL_TOO_LOW" {
		t.Errorf("suspected: %q", got)
	}
}

// The training writes over one file. Its agent saw one save and died; the training entered the next by itself.
func TestALateReportDoesNotDisplaceALaterSaveOfItsPath(t *testing.T) {
	r, job, fence := startGang(t, runSpec())
	at := func(step uint64) *apiv1.Checkpoint {
		c := checkpointAt(step)
		c.JobId, c.Fence, c.Path, c.Verdict = job, fence, "/scratch/latest", apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE
		return c
	}
	r.must(alice, &logv1.CommitCheckpoint{Checkpoint: at(200)})
	for _, step := range []uint64{100, 300} {
		r.report(1, job, fence, &logv1.CheckpointSeen{Checkpoint: at(step)})
		if l := r.m.s.Ledger(job); len(l) != 1 || l[0].Step != max(step, 200) {
			t.Errorf("after a report of step %d: %v", step, l)
		}
	}
}
