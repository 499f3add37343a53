package fsm

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

func suspending(c *apiv1.Configuration) {
	c.Settings.PreemptMode = apiv1.PreemptMode_PREEMPT_MODE_SUSPEND
}

// lender is a job without GPUs that runs on the first four CPUs of some nodes.
func (r *rig) lender(nodes ...uint32) uint32 {
	spec := runSpec()
	spec.Requeue = true
	job := r.submit(alice, spec)
	r.start(job, r.placement(0xf, 0, nodes...))
	return job
}

func (r *rig) borrowing(job uint32, cpus uint64, node uint32, from ...uint32) *logv1.Place {
	return &logv1.Place{JobId: job, Attempt: 1, PlacementNumber: 1, Placement: r.placement(cpus, 0, node), Partition: r.status(job).Partition, Suspends: from}
}

// vacate ends a job, and has its nodes account for it.
func (r *rig) vacate(job uint32) {
	r.must(root, &logv1.CancelJobs{JobIds: []uint32{job}})
	a := r.m.s.Attempt(job, 1)
	for _, node := range a.Unaccounted {
		r.report(node, job, a.Fence, &logv1.AttemptReaped{})
	}
}

func byOperator(job uint32, suspend bool) *logv1.UpdateJobs {
	return &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_Suspend{Suspend: suspend}}}
}

// oneOfTwoBorrowersLeft suspends a job for two others, and ends the first of them.
func oneOfTwoBorrowersLeft(t *testing.T, options ...Option) (r *rig, job, second uint32) {
	r = tiers(t, suspending, options...)
	job, first, second := r.lender(1, 2), r.urgent(), r.urgent()
	r.must(member, r.borrowing(first, 0x13, 1, job))
	r.must(member, r.borrowing(second, 1, 2, job))
	r.check()
	r.ms += 100_000
	r.vacate(first)
	return r, job, second
}

func TestASuspendedJobGoesOnWhenTheLastBorrowerHasLeft(t *testing.T) {
	r, job, second := oneOfTwoBorrowersLeft(t)
	if err := CheckInvariants(r.m.Publish()); err != nil {
		t.Fatal(err)
	}
	r.must(root, &logv1.CancelJobs{JobIds: []uint32{second}})
	if s := r.status(job).Suspension; !suspension.Holds(s) || !slices.Equal(s.ForJobs, []uint32{second}) {
		t.Errorf("while processes of a borrower may be left: %v", s)
	}
	r.vacate(second)
	if s := r.status(job).Suspension; suspension.Holds(s) || s.BeforeMs/1000 != 100 || r.m.s.Node(1).CpusAllocated != 4 {
		t.Errorf("after both: %v, %v", s, r.m.s.Node(1))
	}
	r.check()
}

func TestWhoMayBorrowWhat(t *testing.T) {
	r := tiers(t, suspending)
	job := r.lender(1)
	gpus, fence := r.training(2)
	r.must(member, r.borrowing(r.urgent(), 1, 1, job))
	for name, c := range map[string]struct {
		op   proto.Message
		want string
	}{
		"CPUs that are lent already":      {r.borrowing(r.urgent(), 1, 1, job), "CPUS_TAKEN"},
		"idle CPUs of a job not named":    {r.borrowing(r.urgent(), 2, 1), "CPUS_TAKEN"},
		"by a job of the same tier":       {r.borrowing(r.submit(bob, runSpec()), 2, 1, job), "PREEMPTION_FORBIDDEN"},
		"of a job that does not exist":    {r.borrowing(r.urgent(), 2, 1, 999), "PREEMPTION_OVER"},
		"of a job with GPUs":              {r.borrowing(r.urgent(), 1, 2, gpus), "PREEMPTION_FORBIDDEN"},
		"the end of one that would lend":  {preempting(job, r.m.s.Attempt(job, 1).Fence, r.urgent(), 0), "PREEMPTION_FORBIDDEN"},
		"a step in one that is suspended": {&logv1.CreateStep{JobId: job, Spec: &apiv1.StepSpec{Name: "s", Args: []string{"s"}, WorkDir: "/", Resources: &apiv1.ResourceRequest{Overlap: true}}}, "STEP_BUSY"},
	} {
		if got := reasonOf(r.do(member, c.op).Refusal); got != c.want {
			t.Errorf("%s: %q", name, got)
		}
	}
	r.must(member, preempting(gpus, fence, r.urgent(), 0))
	r.check()
}

func TestALenderThatFailsLeavesTheCPUsToTheBorrower(t *testing.T) {
	r := tiers(t, suspending)
	job := r.lender(1, 2)
	fence := r.m.s.Attempt(job, 1).Fence
	r.must(member, r.borrowing(r.urgent(), 3, 1, job))
	r.must(member, &logv1.EndAttempt{JobId: job, Fence: fence, Failure: classHardware, FaultNode: 2, Sentence: "lost"})
	r.check()
	r.report(1, job, fence, &logv1.AttemptReaped{})
	if n := r.check().Node(1); n.CpusAllocated != 2 || len(n.Owners) != 1 || !r.status(job).Ahead {
		t.Errorf("%v, %v", n, r.status(job))
	}
}

func TestOperatorsSuspendAndTheTimeIsNotCharged(t *testing.T) {
	r := tiers(t, nil)
	r.must(root, &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{Qos: []*apiv1.Qos{{Name: "low", PreemptMode: "suspend"}}}})
	spec := runSpec()
	spec.Qos = "low"
	job := r.submit(alice, spec)
	r.start(job, r.placement(1, 0, 1))
	gpus, _ := r.training(2)
	if len(r.do(alice, byOperator(job, true)).Refusals) != 1 {
		t.Error("a user suspends")
	}
	held := r.m.s.Node(2).GpusAllocatedMask
	if len(r.do(root, byOperator(gpus, true)).Refusals) != 0 || len(held) == 0 || !slices.Equal(r.m.s.Node(2).GpusAllocatedMask, held) {
		t.Error("a job with GPUs is not suspended, or has lost them")
	}
	r.ms += 10_000
	r.must(root, byOperator(job, true))
	by := r.urgent()
	r.must(member, r.borrowing(by, 1, 1, job))
	r.vacate(by) // It stays suspended.
	r.ms += 1000_000
	r.must(member, &logv1.Tick{Charge: true})
	r.must(root, byOperator(job, false))
	r.ms += 10_000
	r.vacate(job)
	if a := r.check().Attempt(job, 1); a.ChargedUntil.Seconds-a.StartTime.Seconds != 20 {
		t.Errorf("it ran for 20 s: %s", text(a))
	}
}

func TestAJobThatAnOperatorHasSuspendedDoesNotRunAgainAfterAFailure(t *testing.T) {
	r := tiers(t, nil)
	job, _ := r.training(2)
	r.must(root, byOperator(job, true))
	r.must(member, &logv1.EndAttempt{JobId: job, Fence: r.m.s.Attempt(job, 1).Fence, Failure: classHardware, FaultNode: 2, Sentence: "node n2 is dead"})
	if s := r.check().Job(job).Status; s.Held != records.HeldByOperator || r.m.s.Attempt(job, 1).FinalState != jobPending {
		t.Errorf("it does not wait for the operator: %s", text(s))
	}
}

func TestSuspendingNeedsItsLevel(t *testing.T) {
	r := newRig(t)
	r.bootAt(4)
	c := proto.CloneOf(testConfiguration())
	suspending(c)
	for _, op := range []proto.Message{&logv1.Configure{Configuration: c}, byOperator(1, false),
		&logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{Qos: []*apiv1.Qos{{Name: "low", PreemptMode: "suspend"}}}}} {
		if r.do(root, op).Refusal == nil {
			t.Errorf("at level 4: %v", op)
		}
	}
}

// suspensions is what recordings have of them. It follows on customs.
func (r *rig) suspensions() {
	node := r.join("n12", 8, 0).NodeNumber
	c := proto.CloneOf(r.m.s.Configuration())
	suspending(c)
	r.must(root, &logv1.Configure{Configuration: c})
	job, by := r.lender(node), r.urgent()
	r.must(member, r.borrowing(by, 3, node, job))
	r.must(root, byOperator(job, true))
	r.ms += 5000
	r.vacate(by)
	r.must(root, byOperator(job, false))
	r.must(member, r.borrowing(r.urgent(), 0x18, node, job))
}

func TestAStepIsSuspendedOnlyWhileItRuns(t *testing.T) {
	for at, want := range map[uint32][]uint64{level.TrueFigures: {110, 100, 50, 0}, level.TrueFigures - 1: {0, 0, 0, 0}} {
		r := rigOfFourNodes(t, at)
		job, placement := r.submit(alice, batchSpec()), r.placement(1, 0, 1)
		fence := r.start(job, placement)
		start := func(step uint32) {
			r.must(member, &logv1.StartStep{JobId: job, StepId: step, Fence: fence, Prepared: prepared(placement)})
		}
		for range want {
			spec := &apiv1.StepSpec{Args: []string{"id"}, WorkDir: "/", Resources: &apiv1.ResourceRequest{Overlap: true}}
			r.must(alice, &logv1.CreateStep{JobId: job, Spec: spec})
		}
		start(0)
		r.must(root, byOperator(job, true))
		r.ms += 10_000
		r.must(root, byOperator(job, false))
		start(1)
		start(2)
		r.must(root, byOperator(job, true))
		r.ms += 50_000
		r.report(1, job, fence, &logv1.StepEnded{StepId: 2, Exits: exits(0, 1, 0, 9)})
		r.ms += 50_000
		r.must(root, byOperator(job, false))
		start(3)
		for id, seconds := range want {
			if s := r.m.s.Step(job, 1, uint32(id)).Suspension; suspension.Holds(s) || s.GetBeforeMs()/1000 != seconds {
				t.Errorf("level %d, step %d: %v, want %d s", at, id, s, seconds)
			}
		}
		r.check()
	}
}
