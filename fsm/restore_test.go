package fsm

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const restoredIncarnation = 50_000

// twoHistories is a cluster with three nodes. lost goes on after the backup; the restored rig replays the log up to the backup.
type twoHistories struct {
	lost   *rig
	backup int
}

func newTwoHistories(t *testing.T) *twoHistories {
	r := newRig(t)
	r.boot()
	for _, name := range []string{"n1", "n2", "n3"} {
		r.join(name, 4, 2)
	}
	return &twoHistories{lost: r}
}

func (h *twoHistories) takeBackup() {
	h.backup = len(h.lost.log)
	h.lost.ms += 1000
}

func (h *twoHistories) restore() *rig {
	r := newRig(h.lost.t)
	for _, entry := range h.lost.log[:h.backup] {
		r.index++
		if _, err := r.m.Apply(r.index, r.term, entry); err != nil {
			r.t.Fatal(err)
		}
	}
	r.ms = h.lost.ms + 60_000
	old := r.check()
	restore := &logv1.Restore{Incarnation: restoredIncarnation, Time: r.stamp(), StateRevision: old.Revision(), LastJobId: old.NextJobID() - 1}
	restore.StateTime = old.Now()
	rollback := &logv1.Rollback{Time: r.stamp(), NextJobId: 1001, Restore: restore}
	r.must(member, &logv1.Bootstrap{Incarnation: restoredIncarnation, JobIdsAbove: 1000, Rollback: rollback})
	r.ms += 1000
	r.check()
	return r
}

// adoption describes the running attempt of a job in the lost history, as the leader would from the nodes' reports.
func (h *twoHistories) adoption(id uint32) *logv1.AdoptAttempt {
	job := h.lost.m.s.Job(id)
	a := h.lost.m.store.LastAttempt(job)
	adopt := &logv1.AdoptAttempt{
		Job: job, Fence: a.Fence, Placement: a.Placement, Prepared: a.Prepared, StartTime: a.StartTime, TimeLimitS: a.TimeLimitS,
	}
	for step := range h.lost.m.s.LiveSteps(id, a.Number) {
		if step.Id != BatchStep {
			adopt.Steps = append(adopt.Steps, step)
		}
	}
	return proto.CloneOf(adopt)
}

func (r *rig) settle(step *logv1.SettleRestore) *apiv1.ErrorDetail {
	r.t.Helper()
	step.Incarnation = restoredIncarnation
	refusal := r.do(member, step).Refusal
	r.check()
	return refusal
}

func (r *rig) adopt(adopt *logv1.AdoptAttempt) *apiv1.ErrorDetail {
	r.t.Helper()
	return r.settle(&logv1.SettleRestore{Step: &logv1.SettleRestore_Adopt{Adopt: adopt}})
}

func (r *rig) mustAdopt(adopt *logv1.AdoptAttempt) {
	r.t.Helper()
	if refusal := r.adopt(adopt); refusal != nil {
		r.t.Fatal(refusal)
	}
}

func (r *rig) finishRestore(complete bool, started ...*logv1.PastAttempt) {
	r.t.Helper()
	for _, step := range []*logv1.SettleRestore{
		{Step: &logv1.SettleRestore_Hold{Hold: &logv1.HoldStarted{Attempts: started}}},
		{Step: &logv1.SettleRestore_Finish{Finish: &logv1.FinishRestore{ReportsComplete: complete, GapMessage: "n3 did not report"}}},
	} {
		if refusal := r.settle(step); refusal != nil {
			r.t.Fatal(refusal)
		}
	}
}

// endScript ends a batch job's attempt on its nodes with an exit code.
func (r *rig) endScript(job, code uint32) {
	r.t.Helper()
	a := r.m.store.LastAttempt(r.m.s.Job(job))
	r.report(records.NodesOf(a.Placement)[0], job, a.Fence, &logv1.StepEnded{StepId: BatchStep, Exits: exits(0, 1, code, 0)})
	r.reapEverywhere(job)
}

func (r *rig) reapEverywhere(job uint32) {
	r.t.Helper()
	a := r.m.store.LastAttempt(r.m.s.Job(job))
	for _, node := range a.Unaccounted {
		r.report(node, job, a.Fence, &logv1.AttemptReaped{})
	}
	r.check()
}

func (r *rig) expectJob(id uint32, want apiv1.JobState, hold apiv1.RestoreHold) {
	r.t.Helper()
	status := r.m.s.Job(id).GetStatus()
	if status.GetState() != want || status.RestoreHold != hold || (status.Held != 0) != (hold != 0) {
		r.t.Fatalf("job %d is %v with hold %v (held %d), want %v with %v", id, status.GetState(), status.GetRestoreHold(), status.GetHeld(), want, hold)
	}
	if hold != 0 && status.Reason != apiv1.WaitReason_WAIT_REASON_JOB_HELD_RESTORE {
		r.t.Fatalf("job %d is held with the reason %v", id, status.Reason)
	}
}

func (r *rig) tryToPlace(job, node uint32) string {
	attempt := r.m.s.Job(job).Status.Attempt + 1
	place := &logv1.Place{JobId: job, Attempt: attempt, PlacementNumber: 1, Placement: r.placement(8, 0, node), Partition: "main"}
	return r.do(member, place).GetRefusal().GetReason()
}

func requeueableSpec() *apiv1.JobSpec {
	spec := batchSpec()
	spec.Requeue = true
	return spec
}

func TestNothingIsPlacedUntilARestoreIsSettled(t *testing.T) {
	h := newTwoHistories(t)
	old := h.lost.submit(alice, batchSpec())
	h.takeBackup()
	r := h.restore()
	fresh := r.submit(alice, batchSpec())
	for _, job := range []uint32{old, fresh} {
		if reason := r.tryToPlace(job, 1); reason != "RESTORE_OPEN" {
			t.Fatalf("the placement of job %d during the restore: %q", job, reason)
		}
	}
	r.finishRestore(true)
	if reason := r.tryToPlace(old, 1); reason != "" || fresh <= 1000 {
		t.Fatalf("the placement after the restore: %q; the new job is %d", reason, fresh)
	}
}

func TestAJobThatMayHaveRunIsHeldUntilItsOwnerReleasesIt(t *testing.T) {
	for _, complete := range []bool{true, false} {
		h := newTwoHistories(t)
		ran, waited := h.lost.submit(alice, batchSpec()), h.lost.submit(alice, batchSpec())
		h.takeBackup()
		fence := h.lost.start(ran, h.lost.placement(1, 0, 1))
		r := h.restore()
		fresh := r.submit(alice, batchSpec())
		r.finishRestore(complete, &logv1.PastAttempt{JobId: ran, Fence: fence, Node: "n1"})

		r.expectJob(ran, jobPending, holdStarted)
		r.expectJob(fresh, jobPending, 0)
		if complete {
			r.expectJob(waited, jobPending, 0)
		} else {
			r.expectJob(waited, jobPending, holdUnknown)
		}
		if reason := r.tryToPlace(ran, 1); reason != "JOB_HELD" {
			t.Fatalf("the placement of the held job: %q", reason)
		}
		r.must(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{ran}, Change: &apiv1.UpdateJobRequest_Hold{}}})
		r.expectJob(ran, jobPending, 0)
	}
}

func TestAJobThatRanInTheBackupIsNeverRequeuedByTheRestore(t *testing.T) {
	vanish := func(code *uint32) func(*rig, uint32, *apiv1.Fence) {
		return func(r *rig, job uint32, fence *apiv1.Fence) {
			if refusal := r.settle(&logv1.SettleRestore{Step: &logv1.SettleRestore_End{End: &logv1.PastAttempt{JobId: job, Fence: fence, ExitCode: code}}}); refusal != nil {
				r.t.Fatal(refusal)
			}
		}
	}
	for name, c := range map[string]struct {
		end  func(r *rig, job uint32, fence *apiv1.Fence)
		want apiv1.JobState
		hold apiv1.RestoreHold
	}{
		"its node remembers success":   {vanish(proto.Uint32(0)), jobCompleted, 0},
		"its node remembers a failure": {vanish(proto.Uint32(3)), apiv1.JobState_JOB_STATE_FAILED, 0},
		"its node remembers nothing":   {vanish(nil), jobPending, holdStarted},
		"its node has nothing left":    {func(r *rig, job uint32, f *apiv1.Fence) { r.report(1, job, f, &logv1.AttemptReaped{}) }, jobPending, holdStarted},
		"its node is fenced": {func(r *rig, _ uint32, _ *apiv1.Fence) {
			r.must(root, &logv1.UpdateNodes{Request: &apiv1.UpdateNodesRequest{Names: []string{"n1"}, Change: &apiv1.UpdateNodesRequest_Fenced{Fenced: true}}})
		}, jobPending, holdStarted},
		"its node has rebooted": {func(r *rig, _ uint32, _ *apiv1.Fence) {
			r.must(member, &logv1.JoinNode{Spec: nodeSpec("n1", 4, 2), Instance: instance("next", "2"), TakesOver: true})
		}, jobPending, holdStarted},
	} {
		t.Run(name, func(t *testing.T) {
			h := newTwoHistories(t)
			job := h.lost.submit(alice, requeueableSpec())
			fence := h.lost.start(job, h.lost.placement(1, 0, 1))
			h.takeBackup()
			r := h.restore()
			c.end(r, job, fence)
			r.reapEverywhere(job)
			r.finishRestore(true, &logv1.PastAttempt{JobId: job, Fence: fence})
			r.expectJob(job, c.want, c.hold)
			if r.m.s.Node(1).Untested {
				t.Error("the node is blamed")
			}
		})
	}
}

func TestAJobCancelledAfterTheBackupIsNotChargedForTheOutage(t *testing.T) {
	const ranFor = 3 * time.Second
	h := newTwoHistories(t)
	job := h.lost.submit(alice, batchSpec())
	fence := h.lost.start(job, h.lost.placement(1, 0, 1))
	h.takeBackup()
	r := h.restore()

	terminated := []*apiv1.TaskExit{{Count: 1, Signal: 15, EndedBySupervisor: true}}
	r.report(1, job, fence, &logv1.StepEnded{StepId: BatchStep, Exits: terminated, ElapsedMs: uint64(ranFor.Milliseconds())})
	r.reapEverywhere(job)

	r.expectJob(job, jobPending, holdStarted)
	attempt := r.m.s.Attempt(job, 1)
	if recorded := attempt.EndTime.AsTime().Sub(attempt.StartTime.AsTime()); recorded != ranFor {
		t.Errorf("the attempt is recorded as having run for %v, want %v", recorded, ranFor)
	}
}

func TestALongerTimeLimitIsAdoptedOnlyWhileTheRestoreIsOpen(t *testing.T) {
	h := newTwoHistories(t)
	spec := batchSpec()
	spec.TimeLimitS = 600
	job := h.lost.submit(alice, spec)
	h.lost.start(job, h.lost.placement(1, 0, 1))
	h.takeBackup()
	r := h.restore()
	expectAfterReport := func(reported, want uint32) {
		t.Helper()
		adoption := h.adoption(job)
		adoption.TimeLimitS = reported
		r.adopt(adoption)
		ofJob, ofAttempt := r.m.s.Job(job).Status.TimeLimitS, r.m.s.Attempt(job, 1).TimeLimitS
		if ofJob != want || ofAttempt != want {
			t.Errorf("after a report of %d s the job has %d s and its attempt %d s, want %d s", reported, ofJob, ofAttempt, want)
		}
	}

	expectAfterReport(60, 600)
	expectAfterReport(1800, 1800)
	r.finishRestore(true)
	expectAfterReport(3600, 1800)
}

func TestAnAdoptedJobBorrowsCPUsOnlyFromAJobThatRuns(t *testing.T) {
	h := newTwoHistories(t)
	lender, borrower := h.lost.submit(alice, batchSpec()), h.lost.submit(alice, batchSpec())
	h.lost.start(lender, h.lost.placement(1, 0, 1))
	h.takeBackup()
	h.lost.start(borrower, h.lost.placement(2, 0, 1))
	r := h.restore()
	adoption := h.adoption(borrower)
	adoption.Placement = r.placement(1, 0, 1)

	for _, wrong := range [][]uint32{nil, {borrower}, {lender, 999}} {
		adoption.Suspends = wrong
		if r.adopt(adoption) == nil {
			t.Fatalf("the job was adopted with the lenders %v", wrong)
		}
	}
	adoption.Suspends = []uint32{lender}
	r.mustAdopt(adoption)

	if !records.IsSuspendedFor(r.m.s.Attempt(lender, 1), borrower) {
		t.Errorf("the lender's suspension is %v", r.m.s.Attempt(lender, 1).Suspension)
	}
	r.endScript(borrower, 0)
	if suspension := r.m.s.Attempt(lender, 1).Suspension; suspension.GetSince() != nil {
		t.Errorf("the lender is still suspended: %v", suspension)
	}
}

func TestRunningWorkIsAdoptedWhateverTheBackupKnewOfIt(t *testing.T) {
	twoNodes := func(r *rig) *apiv1.Placement { return r.placement(3, 1, 2, 1) }
	requeue := func(r *rig, job uint32) {
		r.must(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}}})
		r.reapEverywhere(job)
	}
	spec := func() *apiv1.JobSpec {
		spec := requeueableSpec()
		spec.Resources = &apiv1.ResourceRequest{NodesMin: 2}
		return spec
	}
	for name, story := range map[string]func(h *twoHistories) uint32{
		"nothing": func(h *twoHistories) uint32 {
			h.takeBackup()
			job := h.lost.submit(alice, spec())
			h.lost.start(job, twoNodes(h.lost))
			return job
		},
		"that it waited": func(h *twoHistories) uint32 {
			job := h.lost.submit(alice, spec())
			h.takeBackup()
			h.lost.start(job, twoNodes(h.lost))
			return job
		},
		"that it was being launched": func(h *twoHistories) uint32 {
			job, p := h.lost.submit(alice, spec()), twoNodes(h.lost)
			h.lost.must(member, &logv1.Place{JobId: job, Attempt: 1, PlacementNumber: 1, Placement: p, Partition: "main"})
			h.takeBackup()
			h.lost.must(member, &logv1.StartAttempt{JobId: job, Fence: h.lost.m.s.Attempt(job, 1).Fence, Prepared: prepared(p)})
			return job
		},
		"that it ran, without its step": func(h *twoHistories) uint32 {
			job := h.lost.submit(alice, spec())
			h.lost.start(job, twoNodes(h.lost))
			h.takeBackup()
			return job
		},
		"an attempt two restarts earlier": func(h *twoHistories) uint32 {
			job := h.lost.submit(alice, spec())
			h.lost.start(job, twoNodes(h.lost))
			h.takeBackup()
			for range 2 {
				requeue(h.lost, job)
				h.lost.start(job, twoNodes(h.lost))
			}
			return job
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newTwoHistories(t)
			job := story(h)
			step := h.lost.must(alice, &logv1.CreateStep{JobId: job, Spec: &apiv1.StepSpec{Args: []string{"train"}, WorkDir: "/"}}).StepId
			adopt := h.adoption(job)
			adopt.Blobs = [][]byte{[]byte(script)}
			r := h.restore()
			if stale := r.m.store.LastAttempt(&apiv1.Job{Id: job, Status: &apiv1.JobStatus{Attempt: 1}}); stale.GetState() == attemptRunning && adopt.Fence.Attempt > 1 {
				if r.adopt(adopt) == nil {
					t.Fatal("an attempt was adopted before cleanup of the earlier one was confirmed")
				}
				r.reapEverywhere(job)
			}
			r.mustAdopt(adopt)
			r.mustAdopt(adopt)
			r.finishRestore(false)

			r.expectJob(job, jobRunning, 0)
			got, want := r.m.s.Job(job), h.lost.m.s.Job(job)
			if got.Status.NodeList != want.Status.NodeList || !proto.Equal(got.Status.StartTime, want.Status.StartTime) || !got.Spec.Requeue {
				t.Errorf("the adopted job is %v, want %v", got, want)
			}
			if state := r.m.s.Step(job, adopt.Fence.Attempt, step).GetState(); state != apiv1.StepState_STEP_STATE_RUNNING {
				t.Errorf("its step is %v", state)
			}
			r.endScript(job, 0)
			r.expectJob(job, jobCompleted, 0)
		})
	}
}

func TestArrayElementsAreAdoptedAndHeldOneByOne(t *testing.T) {
	for name, order := range map[string][]int{"the array's own record last": {0, 1, 2}, "the array's own record first": {2, 0, 1}} {
		for _, withFinished := range []bool{true, false} {
			t.Run(name, func(t *testing.T) {
				h := newTwoHistories(t)
				spec := batchSpec()
				spec.Array = "1-3"
				if withFinished {
					spec.Array = "0-3"
				}
				array := h.lost.submit(alice, spec)
				h.takeBackup()
				startElement := func(index uint32) uint32 {
					p := h.lost.placement(1<<index, 0, 1)
					h.lost.must(member, &logv1.Place{JobId: array, ArrayIndex: &index, Attempt: 1, PlacementNumber: 1, Placement: p, Partition: "main"})
					id := h.lost.m.s.Element(array, index).Id
					h.lost.must(member, &logv1.StartAttempt{JobId: id, Fence: h.lost.m.s.Attempt(id, 1).Fence, Prepared: prepared(p)})
					return id
				}
				var finished []*logv1.PastAttempt
				if withFinished {
					id := startElement(0)
					finished = append(finished, &logv1.PastAttempt{JobId: id, ArrayJobId: array, Fence: h.lost.m.s.Attempt(id, 1).Fence})
				}
				ids := []uint32{startElement(1), startElement(2), startElement(3)}
				r := h.restore()
				for _, i := range order {
					r.mustAdopt(h.adoption(ids[i]))
				}
				r.finishRestore(true, finished...)
				for i, id := range ids {
					if got := r.m.s.Element(array, uint32(i+1)).GetId(); got != id {
						t.Errorf("element %d is job %d, want %d", i+1, got, id)
					}
					r.expectJob(id, jobRunning, 0)
				}
				if withFinished {
					r.expectJob(r.m.s.Element(array, 0).Id, jobPending, holdStarted)
				}
			})
		}
	}
}

func TestAnArrayThatLostElementsInARestoreDoesNotSatisfyAfterok(t *testing.T) {
	for elements, want := range map[string]apiv1.WaitReason{"1": apiv1.WaitReason_WAIT_REASON_UNSPECIFIED, "1-3": reasonNever} {
		t.Run(elements, func(t *testing.T) {
			h := newTwoHistories(t)
			h.takeBackup()
			spec := batchSpec()
			spec.Array = elements
			array, p := h.lost.submit(alice, spec), h.lost.placement(1, 0, 1)
			h.lost.must(member, &logv1.Place{JobId: array, ArrayIndex: new(uint32(1)), Attempt: 1, PlacementNumber: 1, Placement: p, Partition: "main"})
			running := h.lost.m.s.Element(array, 1).Id
			h.lost.must(member, &logv1.StartAttempt{JobId: running, Fence: h.lost.m.s.Attempt(running, 1).Fence, Prepared: prepared(p)})
			r := h.restore()
			r.mustAdopt(h.adoption(running))
			r.finishRestore(true)
			submitDependent := func() uint32 {
				next := batchSpec()
				next.Dependencies = []*apiv1.Dependency{{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK, JobId: array}}
				return r.submit(alice, next)
			}

			early := submitDependent()
			r.endScript(running, 0)
			late := submitDependent()
			second := &logv1.Restore{Incarnation: restoredIncarnation + 1, Time: r.stamp(), LastJobId: late}
			rollback := &logv1.Rollback{Time: r.stamp(), NextJobId: 2001, Restore: second}
			r.must(member, &logv1.Bootstrap{Incarnation: second.Incarnation, JobIdsAbove: 2000, Rollback: rollback})
			afterSecondRestore := submitDependent()

			for _, id := range []uint32{early, late, afterSecondRestore} {
				if status := r.m.s.Job(id).Status; status.Reason != want || (status.Dependency == "") == (want == reasonNever) {
					t.Errorf("job %d has the reason %v and the dependency %q, want %v", id, status.Reason, status.Dependency, want)
				}
			}
		})
	}
}

func TestARefusedAdoptionChangesNothing(t *testing.T) {
	for name, spoil := range map[string]func(*rig, *logv1.AdoptAttempt){
		"no specification":    func(_ *rig, c *logv1.AdoptAttempt) { c.Job.Spec = nil },
		"no job":              func(_ *rig, c *logv1.AdoptAttempt) { c.Job = nil },
		"no fence":            func(_ *rig, c *logv1.AdoptAttempt) { c.Fence = nil },
		"no placement":        func(_ *rig, c *logv1.AdoptAttempt) { c.Placement = nil },
		"no command":          func(_ *rig, c *logv1.AdoptAttempt) { c.Job.Spec.Kind = apiv1.JobKind_JOB_KIND_RUN },
		"an unknown node":     func(_ *rig, c *logv1.AdoptAttempt) { c.Placement.Groups[0].Nodes[0] = 9 },
		"a missing device":    func(_ *rig, c *logv1.AdoptAttempt) { c.Placement.Groups[0].GpuMask = []uint64{4} },
		"a device in use":     func(_ *rig, c *logv1.AdoptAttempt) { c.Placement.Groups[0].CpuMask = []uint64{1} },
		"an unused id":        func(_ *rig, c *logv1.AdoptAttempt) { c.Job.Id = 5000 },
		"another job's id":    func(r *rig, c *logv1.AdoptAttempt) { c.Job.Id = r.submit(bob, batchSpec()) },
		"a bad array element": func(_ *rig, c *logv1.AdoptAttempt) { c.Job.Status.ArrayJobId = 1 },
		"this incarnation":    func(_ *rig, c *logv1.AdoptAttempt) { c.Fence.Incarnation = restoredIncarnation },
	} {
		t.Run(name, func(t *testing.T) {
			h := newTwoHistories(t)
			h.lost.start(h.lost.submit(bob, batchSpec()), h.lost.placement(1, 0, 1))
			h.takeBackup()
			job := h.lost.submit(alice, batchSpec())
			h.lost.start(job, h.lost.placement(2, 0, 1))
			r, adopt := h.restore(), h.adoption(job)
			spoil(r, adopt)
			jobs, node := r.m.s.JobCount(), r.m.s.Node(1)
			if r.adopt(adopt) == nil || r.m.s.JobCount() != jobs || r.m.s.Node(1) != node {
				t.Fatal("the adoption was accepted, or has changed the state")
			}
		})
	}
}

func TestAnAdoptedJobWithoutItsScriptIsNotRequeued(t *testing.T) {
	h := newTwoHistories(t)
	h.takeBackup()
	job := h.lost.submit(alice, requeueableSpec())
	h.lost.start(job, h.lost.placement(1, 0, 1))
	r := h.restore()
	r.mustAdopt(h.adoption(job))
	r.finishRestore(true)
	r.reapEverywhere(job)
	r.expectJob(job, apiv1.JobState_JOB_STATE_NODE_FAIL, 0)
}

func TestALaterRollbackKeepsTheRestore(t *testing.T) {
	h := newTwoHistories(t)
	h.takeBackup()
	r := h.restore()
	r.finishRestore(true)
	r.must(member, &logv1.Bootstrap{Incarnation: restoredIncarnation + 1, Rollback: &logv1.Rollback{Time: r.stamp(), Node: "n1"}})
	if v := r.check(); PositionOf(v).RestoredIncarnation != restoredIncarnation || records.OpenRestore(v) != nil {
		t.Fatalf("after a rollback the restore is %v", records.LastRestore(v))
	}
}

func TestADependentWaitsAgainForAFailedJobThatIsAdopted(t *testing.T) {
	h := newTwoHistories(t)
	job := h.lost.submit(alice, requeueableSpec())
	dependent := h.lost.consumer(job)
	h.lost.start(job, h.lost.placement(1, 0, 1))
	h.lost.endScript(job, 1)
	h.takeBackup()
	requeue := &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}}
	h.lost.must(alice, &logv1.UpdateJobs{Request: requeue})
	h.lost.start(job, h.lost.placement(1, 0, 1))

	r := h.restore()
	r.mustAdopt(h.adoption(job))
	r.finishRestore(true)
	r.endScript(job, 0)

	if left := r.m.s.Job(dependent).Status.Dependency; left != "" {
		t.Errorf("the job has completed, and its dependent waits for %q", left)
	}
}

func TestAHeldJobCanBeReleasedBeforeItsCleanupIsConfirmed(t *testing.T) {
	r := newTwoHistories(t).lost
	job := r.submit(alice, requeueableSpec())
	r.start(job, r.placement(1, 0, 1))
	requeue := &apiv1.UpdateJobRequest{JobIds: []uint32{job}, RequeueHold: true, Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}}
	r.must(alice, &logv1.UpdateJobs{Request: requeue})

	r.must(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_Hold{}}})

	r.reapEverywhere(job)
	r.expectJob(job, jobPending, 0)
}

func TestAHoldAfterARestoreKeepsItsReasonWhenADependencyIsMet(t *testing.T) {
	h := newTwoHistories(t)
	first := h.lost.submit(alice, batchSpec())
	second := h.lost.consumer(first)
	h.lost.start(first, h.lost.placement(1, 0, 1))
	h.takeBackup()
	r := h.restore()
	r.finishRestore(false)
	reason := r.m.s.Job(second).Status.Sentence

	r.endScript(first, 0)

	r.expectJob(second, jobPending, holdUnknown)
	if got := r.m.s.Job(second).Status.Sentence; got != reason || got == "" {
		t.Errorf("the reason is %q, and was %q", got, reason)
	}
}
