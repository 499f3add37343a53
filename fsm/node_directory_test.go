package fsm

import (
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestEveryNodeWithAnUnusableDirectoryIsDrained(t *testing.T) {
	for featureLevel, want := range map[uint32]int{level.UnusableDirectories: 4, level.UnusableDirectories - 1: 1} {
		r, drained := rigOfFourNodes(t, featureLevel), 0
		for i, c := range []*apiv1.Condition{
			{Owner: "agent", Code: "DATA_DIR_NOEXEC"}, {Owner: "agent", Code: "DATA_DIR_READ_ONLY"}, {Owner: "fabric", Code: "CHECK_FAILED"},
			{Owner: "agent", Code: "SPOOL_FULL"},
		} {
			n := r.check().Node(uint32(i + 1))
			c.Severity = conditionFailed
			r.must(member, &logv1.ReportHealth{Node: n.Number, Epoch: n.Epoch, Instance: n.Instance, Conditions: []*apiv1.Condition{c}})
			if r.check().Node(n.Number).Drain {
				drained++
			}
		}
		if drained != want {
			t.Errorf("at level %d, %d nodes are drained", featureLevel, drained)
		}
	}
}

func TestAJobWhoseScriptTheNodeCouldNotExecuteWaitsAgain(t *testing.T) {
	r, spec := rigOfFourNodes(t, level.UnusableDirectories), batchSpec()
	spec.Requeue = false
	job := r.submit(alice, spec)
	fence := r.start(job, r.placement(1, 0, 1))
	r.report(1, job, fence, &logv1.StepEnded{StepId: BatchStep, Exits: exits(0, 1, 13, 0), ScriptUnusable: true, Sentence: "noexec"})
	r.report(1, job, fence, &logv1.AttemptReaped{})
	a, status := r.check().Attempt(job, 1), r.check().Job(job).Status
	if a.Failure != classLaunch || a.FaultNode != "n1" || status.State != jobPending {
		t.Errorf("the attempt is %s, and the job %s", text(a), text(status))
	}
}

func TestEveryNodeWithAHungDirectoryIsDrained(t *testing.T) {
	r := rigOfFourNodes(t, level.UnusableDirectories)
	for i := range uint32(4) {
		n, hung := r.check().Node(i+1), &apiv1.Condition{Owner: "agent", Code: "DATA_DIR_HUNG", Severity: conditionFailed}
		r.must(member, &logv1.ReportHealth{Node: n.Number, Epoch: n.Epoch, Instance: n.Instance, Conditions: []*apiv1.Condition{hung}})
		if !r.check().Node(n.Number).Drain {
			t.Errorf("node %d is not drained", n.Number)
		}
	}
}
