package fsm

import (
	"bytes"
	"fmt"
	"math/rand"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const requeueMode, cancelMode = apiv1.PreemptMode_PREEMPT_MODE_REQUEUE, apiv1.PreemptMode_PREEMPT_MODE_CANCEL

// tiers is a cluster of 4 nodes with a partition whose jobs may have the nodes of others.
func tiers(t testing.TB, change func(*apiv1.Configuration), options ...Option) *rig {
	r := reservedRig(t, 4, options...)
	c := proto.Clone(testConfiguration()).(*apiv1.Configuration)
	c.Partitions = append(c.Partitions, &apiv1.Partition{Name: "urgent", Nodes: "ALL", PriorityTier: 9})
	c.Settings.PreemptMode = requeueMode
	if change != nil {
		change(c)
	}
	r.must(root, &logv1.Configure{Configuration: c})
	return r
}

// training is a job that may begin again, running on some nodes with their 4 GPUs.
func (r *rig) training(nodes ...uint32) (uint32, *apiv1.Fence) {
	r.t.Helper()
	spec := runSpec()
	spec.Requeue = true
	job := r.submit(alice, spec)
	return job, r.start(job, r.placement(1, 0xf, nodes...))
}

func (r *rig) urgent() uint32 {
	r.t.Helper()
	spec := runSpec()
	spec.Requeue, spec.Partitions = true, []string{"urgent"}
	return r.submit(bob, spec)
}

func preempting(job uint32, fence *apiv1.Fence, by, lead uint32) *logv1.NoticeAttempt {
	return &logv1.NoticeAttempt{JobId: job, Fence: fence, Cause: causePreemption, Sentence: fmt.Sprintf("job %d takes its nodes", by), LeadS: lead, PreemptedBy: by}
}

func makingWay(job uint32, fence *apiv1.Fence, by uint32) *logv1.EndAttempt {
	return &logv1.EndAttempt{JobId: job, Fence: fence, Failure: classPreemption, Sentence: "made way", PreemptedBy: by}
}

func TestAJobMakesWayWhenItHasSaved(t *testing.T) {
	r := tiers(t, nil)
	job, fence := r.training(1, 2)
	by := r.urgent()
	if d := r.do(member, makingWay(job, fence, by)).Refusal; reasonOf(d) != "PREEMPTION_OVER" {
		t.Errorf("ended without a notice: %v", d)
	}
	r.must(member, preempting(job, fence, by, 120))
	r.ms += 60_000
	if d := r.do(member, makingWay(job, fence, by)).Refusal; reasonOf(d) != "PREEMPTION_EARLY" {
		t.Errorf("ended while it saves: %v", d)
	}
	r.must(alice, &logv1.CommitCheckpoint{Final: true, Checkpoint: &apiv1.Checkpoint{JobId: job, Fence: fence, Path: "/c/10", Step: 10, ManifestHash: hashOf([]byte("10"))}})
	r.must(member, makingWay(job, fence, by))
	a := r.m.s.Attempt(job, 1)
	if a.PreemptedBy != by || a.FinalState != jobPending || a.KeepUntil != nil {
		t.Errorf("the attempt: %s", text(a))
	}
	if got := r.status(by).PreemptedGpuS; got != 8*60 {
		t.Errorf("%d GPU-seconds are charged for 8 GPUs that had saved", got)
	}
	r.report(1, job, fence, &logv1.AttemptReaped{})
	r.report(2, job, fence, &logv1.AttemptReaped{})
	if s := r.status(job); s.State != jobPending || s.Held != 0 {
		t.Errorf("it waits: %s", text(s))
	}
	r.check()
}

func TestAVictimThatFailsInItsGracePeriodReleasesItsNodes(t *testing.T) {
	r := tiers(t, nil)
	job, fence := r.training(1, 2)
	r.must(member, preempting(job, fence, r.urgent(), 120))

	r.must(member, &logv1.EndAttempt{JobId: job, Fence: fence, Failure: classHardware, Sentence: "a GPU has failed"})
	r.report(1, job, fence, &logv1.AttemptReaped{})
	r.report(2, job, fence, &logv1.AttemptReaped{})

	if a := r.check().Attempt(job, 1); a.FinalState != jobPending || a.KeepUntil != nil {
		t.Errorf("the attempt: %s", text(a))
	}
}

func TestNobodyMakesWayInVain(t *testing.T) {
	r := tiers(t, nil)
	job, fence := r.training(1)
	by := r.urgent()
	r.must(member, preempting(job, fence, by, 30))
	r.must(bob, &logv1.CancelJobs{JobIds: []uint32{by}})
	r.ms += 60_000
	if d := r.do(member, makingWay(job, fence, by)).Refusal; reasonOf(d) != "PREEMPTION_OVER" {
		t.Errorf("ended for a job that was cancelled: %v", d)
	}
	withdraw := preempting(job, fence, by, 0)
	withdraw.Withdraw = true
	r.must(member, withdraw)
	if records.NoticeOf(r.m.s.Attempt(job, 1)) != nil {
		t.Error("the notice holds still")
	}
	// Its program was leaving already.
	r.ms += 5_000
	r.report(1, job, fence, &logv1.StepEnded{StepId: 0, Exits: exits(0, 1, 1, 0)})
	if a := r.m.s.Attempt(job, 1); a.Failure != classPreemption || a.FinalState != jobPending || a.PreemptedBy != 0 {
		t.Errorf("a job that left because of a notice that was taken back: %s", text(a))
	}
	r.check()
}

func TestWhoMakesWayForWhom(t *testing.T) {
	exempt := uint32(1000)
	for _, c := range []struct {
		name   string
		change func(*apiv1.Configuration)
		want   string
	}{
		{"the cluster says so", nil, ""},
		{"nobody does by default", func(c *apiv1.Configuration) { c.Settings.PreemptMode = 0 }, "PREEMPTION_FORBIDDEN"},
		{"not in a partition that is off", func(c *apiv1.Configuration) { c.Partitions[0].PreemptMode = apiv1.PreemptMode_PREEMPT_MODE_OFF }, "PREEMPTION_FORBIDDEN"},
		{"not for the same tier", func(c *apiv1.Configuration) { c.Partitions[0].PriorityTier = 9 }, "PREEMPTION_FORBIDDEN"},
		{"not in its first time", func(c *apiv1.Configuration) { c.Settings.PreemptExemptS = exempt }, "PREEMPTION_EXEMPT"},
	} {
		r := tiers(t, c.change)
		job, fence := r.training(1)
		by := r.urgent()
		if got := reasonOf(r.do(member, preempting(job, fence, by, 30)).Refusal); got != c.want {
			t.Errorf("%s: %q", c.name, got)
		}
		r.ms += 1001_000
		if got := reasonOf(r.do(member, preempting(job, fence, by, 10)).Refusal); got != c.want && c.want != "PREEMPTION_EXEMPT" || got != "" && c.want == "PREEMPTION_EXEMPT" {
			t.Errorf("%s, later: %q", c.name, got)
		}
	}
}

func TestPreemptedJobsOfAPartitionCanBeCancelled(t *testing.T) {
	r := tiers(t, func(c *apiv1.Configuration) { c.Partitions[0].PreemptMode = cancelMode })
	job, fence := r.training(1)
	by := r.urgent()
	r.ms += 3600_000
	r.must(member, preempting(job, fence, by, 0))
	r.must(member, makingWay(job, fence, by))
	r.report(1, job, fence, &logv1.AttemptReaped{})
	if s := r.status(job); s.State != apiv1.JobState_JOB_STATE_PREEMPTED {
		t.Errorf("it is %s", text(s))
	}
	if got := r.status(by).PreemptedGpuS; got != 4*3600 {
		t.Errorf("%d GPU-seconds are charged for an hour of 4", got)
	}
}

// A large job that crashes again and again does not end the work of everybody else.
func TestAJobWithoutProgressUsesUpItsBudget(t *testing.T) {
	r := tiers(t, func(c *apiv1.Configuration) { c.Settings.PreemptBudgetGpuHours = 6 })
	by := r.urgent()
	ended := 0
	for range 10 {
		job, fence := r.training(1)
		r.ms += 3600_000 // 4 GPU-hours are lost with it.
		d := r.do(member, preempting(job, fence, by, 0)).Refusal
		if d != nil {
			if d.Reason != "PREEMPTION_BUDGET" {
				t.Fatal(d)
			}
			r.must(alice, &logv1.CancelJobs{JobIds: []uint32{job}})
			r.report(1, job, fence, &logv1.AttemptReaped{})
			continue
		}
		ended++
		r.must(member, makingWay(job, fence, by))
		r.report(1, job, fence, &logv1.AttemptReaped{})
		crash := r.start(by, r.placement(1, 0xf, 1))
		r.ms += 10_000
		r.must(member, &logv1.EndAttempt{JobId: by, Fence: crash, Failure: classRequeued, Sentence: "again"})
		r.report(1, by, crash, &logv1.AttemptReaped{})
	}
	if ended != 2 {
		t.Errorf("%d jobs were ended for one that never got anywhere, with 4 GPU-hours lost each and a budget of 6", ended)
	}
	own := r.start(by, r.placement(1, 0xf, 1))
	r.ms += 700_000
	r.must(member, &logv1.EndAttempt{JobId: by, Fence: own, Failure: classRequeued, Sentence: "again"})
	if got := r.status(by).PreemptedGpuS; got != 0 {
		t.Errorf("it ran for longer than progress takes, and is charged with %d GPU-seconds still", got)
	}
}

// walkPreemption gives notices, ends, cancels and places at random, and returns what was ended in vain or too early.
func walkPreemption(t *testing.T, seed int64, faults Faults) string {
	r := tiers(t, nil, WithFaults(faults))
	rng := rand.New(rand.NewSource(seed))
	for range 120 {
		r.ms += int64(rng.Intn(40_000))
		node := uint32(1 + rng.Intn(4))
		if len(r.m.s.Node(node).Owners) == 0 {
			r.training(node)
		}
		by := uint32(1 + rng.Intn(int(r.m.s.NextJobID())))
		if rng.Intn(4) == 0 {
			by = r.urgent()
		}
		for a := range r.m.s.NodeAttempts(node) {
			switch rng.Intn(5) {
			case 0, 1:
				r.do(member, preempting(a.JobId, a.Fence, by, uint32(rng.Intn(60))))
			case 2:
				if rng.Intn(3) == 0 {
					r.do(bob, &logv1.CancelJobs{JobIds: []uint32{by}})
				}
			default:
				n := records.NoticeOf(a)
				if n != nil && rng.Intn(4) > 0 {
					by = n.ForJob
				}
				may := n != nil && n.ForJob == by && r.m.s.Job(by).Status.State == jobPending && (n.Saved || records.Nanos(n.Time)+int64(n.LeadS)*1e9 <= r.ms*1e6)
				d := r.do(member, makingWay(a.JobId, a.Fence, by)).Refusal
				if (d == nil) != may {
					return fmt.Sprintf("job %d for job %d: %v, the twin says %v: %v", a.JobId, by, d, may, n)
				}
				if d == nil {
					r.report(node, a.JobId, a.Fence, &logv1.AttemptReaped{})
				}
			}
			break
		}
		r.check()
	}
	return ""
}

func TestWhoIsEndedForAnotherWasToldAndIsNeeded(t *testing.T) {
	for seed := range int64(10) {
		if wrong := walkPreemption(t, seed, Faults{}); wrong != "" {
			t.Fatalf("seed %d: %s", seed, wrong)
		}
	}
}

// customs is what recordings have of reservations and preemption: each change once, on nodes of its own.
func (r *rig) customs() {
	r.t.Helper()
	r.join("n10", 8, 4)
	r.join("n11", 8, 4)
	c := proto.Clone(r.m.s.Configuration()).(*apiv1.Configuration)
	c.Partitions = append(c.Partitions, &apiv1.Partition{Name: "urgent", Nodes: "ALL", PriorityTier: 9})
	if c.Settings == nil {
		c.Settings = &apiv1.Settings{}
	}
	c.Settings.PreemptMode = requeueMode
	r.must(root, &logv1.Configure{Configuration: c})
	number := func(name string) uint32 { return r.m.s.NodeByName(name).Number }
	daily := r.reservation("daily", 0, 2, "n11", "alice")
	daily.Recurrence = apiv1.Recurrence_RECURRENCE_DAILY
	r.must(root, creating(daily))
	r.must(root, creating(r.reservation("once", 5, 6, "n11", "bob")))
	if d := r.put(r.submit(alice, timed(1, "daily")), "daily", number("n11")); d != nil {
		r.t.Fatal(d)
	}
	job, fence := r.training(number("n10"))
	by := r.urgent()
	r.must(member, preempting(job, fence, by, 60))
	withdraw := preempting(job, fence, by, 0)
	withdraw.Withdraw = true
	r.must(member, withdraw)
	r.must(member, preempting(job, fence, by, 30))
	r.ms += 24 * hourMs
	r.must(member, &logv1.Tick{})
	r.must(member, makingWay(job, fence, by))
}

func TestARecordingHasReservationsAndPreemption(t *testing.T) {
	r := reservedRig(t, 1)
	r.customs()
	v := r.check()
	restored := New()
	if err := restored.Restore(bytes.NewReader(snapshotOf(t, v))); err != nil || restored.Digest() != v.Digest() {
		t.Errorf("the snapshot gives another state: %v", err)
	}
	if v.Entry("reservation/once") != nil || v.Entry("reservation/daily") == nil {
		t.Error("the reservations are not those that are left after a day")
	}
	record(t, t.TempDir()) // After a walk, as the next recording is made.
}

func TestAQualityOfServiceMakesWayForAnother(t *testing.T) {
	r := reservedRig(t, 4) // All partitions are of one tier.
	r.must(root, &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{Qos: []*apiv1.Qos{
		{Name: "scavenger", PreemptMode: "cancel"}, {Name: "normal"}, {Name: "production", Preempts: []string{"scavenger"}}}}})
	for qos, want := range map[string]string{"scavenger": "", "normal": "PREEMPTION_FORBIDDEN"} {
		spec, other := runSpec(), runSpec()
		spec.Requeue, spec.Qos, other.Qos = true, qos, "production"
		node := uint32(len(qos)%4 + 1)
		job := r.submit(alice, spec)
		fence := r.start(job, r.placement(1, 0xf, node))
		if got := reasonOf(r.do(member, preempting(job, fence, r.submit(bob, other), 0)).Refusal); got != want {
			t.Errorf("a job with QOS %s: %q", qos, got)
		}
	}
}

// What was ended for an element of an array is charged to that element, and not to those that still wait.
func TestElementsHaveBudgetsOfTheirOwn(t *testing.T) {
	r := tiers(t, nil)
	job, fence := r.training(1)
	spec := batchSpec()
	spec.Partitions, spec.Array = []string{"urgent"}, "0-9"
	by := r.submit(bob, spec)
	r.must(member, preempting(job, fence, by, 0))
	r.must(member, makingWay(job, fence, by))
	r.report(1, job, fence, &logv1.AttemptReaped{})
	first := uint32(0)
	r.must(member, &logv1.Place{JobId: by, Attempt: 1, PlacementNumber: 1, Placement: r.placement(1, 0xf, 1), Partition: "urgent", ArrayIndex: &first})
	if rest, element := r.status(by).PreemptedGpuS, r.status(by+1).PreemptedGpuS; rest != 0 || element != 4*60 {
		t.Errorf("the element is charged with %d GPU-seconds, those that wait with %d", element, rest)
	}
	r.check()
}
