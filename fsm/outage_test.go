package fsm

import (
	"fmt"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/fsm/level"
)

func rigOfFourNodes(t *testing.T, featureLevel uint32) *rig {
	r := newRig(t)
	r.bootAt(featureLevel)
	for i := range 4 {
		r.join(fmt.Sprintf("n%d", i+1), 8, 4)
	}
	return r
}

func TestSelfFencingInAnOutageIsChargedToNobody(t *testing.T) {
	tickFor := func(r *rig, seconds int, tick *logv1.Tick) {
		for range seconds {
			r.ms += 1000
			r.must(member, tick)
		}
	}
	for _, c := range []struct {
		name         string
		featureLevel uint32
		before       func(*rig)
		elapsedMs    uint64
		want         apiv1.FailureClass
	}{
		{"a gap in the log", level.ControlPlaneFailures, func(r *rig) { r.ms += 60_000 }, 15_000, classControlPlane},
		{"many overdue nodes", level.ControlPlaneFailures, func(r *rig) { tickFor(r, 60, &logv1.Tick{Outage: true}) }, 15_000, classControlPlane},
		{"no outage", level.ControlPlaneFailures, func(r *rig) { tickFor(r, 60, &logv1.Tick{}) }, 15_000, classHardware},
		{"long after an outage", level.ControlPlaneFailures, func(r *rig) { r.ms += 20_000; tickFor(r, 40, &logv1.Tick{}) }, 55_000, classHardware},
		{"before an outage", level.ControlPlaneFailures, func(r *rig) { tickFor(r, 40, &logv1.Tick{}); r.ms += 20_000 }, 15_000, classHardware},
		{"the released level", level.ControlPlaneFailures - 1, func(r *rig) { r.ms += 60_000 }, 15_000, classHardware},
	} {
		t.Run(c.name, func(t *testing.T) {
			r, spec := rigOfFourNodes(t, c.featureLevel), batchSpec()
			spec.Requeue, spec.AutomaticRecovery = true, true
			spec.Resources = &apiv1.ResourceRequest{NodesMin: 2}
			job := r.submit(alice, spec)
			fence := r.start(job, r.placement(0xff, 0xf, 1, 2))
			r.must(alice, &logv1.CreateStep{JobId: job, Spec: &apiv1.StepSpec{Args: []string{"x"}, WorkDir: "/", Resources: &apiv1.ResourceRequest{Ntasks: 2, NodesMin: 2}}})
			r.must(member, &logv1.StartStep{JobId: job, Fence: fence, Prepared: prepared(r.check().Step(job, 1, 0).Placement)})
			c.before(r)
			r.report(2, job, fence, &logv1.StepEnded{Exits: exits(1, 1, 0, 9), Deadline: true, ElapsedMs: c.elapsedMs})
			v := r.check()
			a, isCharged := v.Attempt(job, 1), c.want == classHardware
			if a.Failure != c.want || a.Action != actionInPlace || (a.FaultNode != "") != isCharged {
				t.Errorf("the attempt is %s", text(a))
			}
			if (len(v.Node(2).Faults) > 0) != isCharged || (v.Job(job).Status.StalledRestarts > 0) != isCharged {
				t.Errorf("the node has the faults %v, and the job the status %s", v.Node(2).Faults, text(v.Job(job).Status))
			}
		})
	}
}

func TestAWitnessSetStaysUntilItsSuccessorIsConfirmed(t *testing.T) {
	r := rigOfFourNodes(t, level.Witnesses)
	change := func(confirmed *apiv1.Revision, witnesses ...uint32) (refusal string, sets []*apiv1.WitnessSet) {
		c := &logv1.WitnessChange{Node: 1, Confirmed: confirmed}
		if len(witnesses) > 0 {
			c.Add = &apiv1.WitnessSet{Nodes: witnesses, Quorum: 1, ExtensionMs: 1000}
		}
		if result := r.do(member, &logv1.AssignWitnesses{Changes: []*logv1.WitnessChange{c}}); len(result.Refusals) > 0 {
			refusal = result.Refusals[0].Reason
		}
		return refusal, r.check().Node(1).WitnessSets
	}
	for _, invalid := range [][]uint32{{1}, {2, 2}, {9}} {
		if refusal, _ := change(nil, invalid...); refusal != "WITNESSES_INVALID" {
			t.Errorf("the witnesses %v: %q", invalid, refusal)
		}
	}
	_, first := change(nil, 2, 3)
	if len(first) != 2 || !first[0].PollsPeers || len(first[1].Epochs) != 2 {
		t.Fatalf("the first sets are %v", first)
	}
	if refusal, sets := change(&apiv1.Revision{Index: 1}, 4); refusal != "WITNESSES_UNCONFIRMED" || len(sets) != 2 || !sets[0].PollsPeers {
		t.Errorf("after the confirmation of another version: %q, %v", refusal, sets)
	}
	if refusal, sets := change(first[1].Version, 4); refusal != "" || len(sets) != 2 || len(sets[0].Nodes) != 2 || sets[1].Nodes[0] != 4 {
		t.Errorf("after the confirmation: %q, %v", refusal, sets)
	}
}

func TestALaunchThatTimesOutInAnOutageIsChargedToNobody(t *testing.T) {
	for _, isOutage := range []bool{false, true} {
		r := rigOfFourNodes(t, level.ControlPlaneFailures)
		job := r.submit(alice, batchSpec())
		r.must(member, &logv1.Place{JobId: job, Attempt: 1, PlacementNumber: 1, Placement: r.placement(1, 0, 1), Partition: "main"})
		r.ms += 1000
		r.must(member, &logv1.Tick{Outage: isOutage})
		r.must(member, &logv1.EndAttempt{JobId: job, Fence: r.check().Attempt(job, 1).Fence, Failure: classLaunch, FaultNode: 1, Sentence: "late"})
		v := r.check()
		if ofJob, ofNode := v.Job(job).Status.LaunchFailures, v.Node(1).LaunchFailures; (ofJob == 0) != isOutage || (ofNode == 0) != isOutage {
			t.Errorf("outage: %t; the job has %d failed launches, and the node %d", isOutage, ofJob, ofNode)
		}
	}
}
