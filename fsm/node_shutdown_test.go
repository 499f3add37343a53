package fsm

import (
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func drainOfN2(withinS uint32) *logv1.UpdateNodes {
	return &logv1.UpdateNodes{Request: &apiv1.UpdateNodesRequest{
		Names: []string{"n2"}, Reason: "it goes", EndWorkAfterS: withinS, Change: &apiv1.UpdateNodesRequest_Drain{Drain: true},
	}}
}

func TestTheNextBootEndsOnlyTheDrainOfAShutdown(t *testing.T) {
	own := agentOf("n2")
	for name, c := range map[string]struct {
		level     uint32
		drainers  []*apiv1.Principal
		boot      string
		isDrained bool
	}{
		"a shutdown":                {level.KeptBounds, []*apiv1.Principal{own}, "next", false},
		"only the agent is new":     {level.KeptBounds, []*apiv1.Principal{own}, "boot-n2", true},
		"an operator's drain":       {level.KeptBounds, []*apiv1.Principal{root}, "next", true},
		"an operator's, before":     {level.KeptBounds, []*apiv1.Principal{root, own}, "next", true},
		"an operator's, afterwards": {level.KeptBounds, []*apiv1.Principal{own, root}, "next", true},
		"the level before":          {level.KeptBounds - 1, []*apiv1.Principal{own}, "next", true},
	} {
		r := rigOfFourNodes(t, c.level)
		for _, drainer := range c.drainers {
			r.must(drainer, drainOfN2(85))
		}
		r.must(own, &logv1.JoinNode{Spec: nodeSpec("n2", 8, 4), Instance: instance(c.boot, "2"), TakesOver: true})
		if n := r.check().Node(2); n.Drain != c.isDrained || c.boot == "next" && n.GetStopDeadline().GetIsEviction() {
			t.Errorf("%s: the node is %s", name, text(n))
		}
	}
}

func TestAJobKeepsItsOtherNodesAtAShutdown(t *testing.T) {
	for drainer, want := range map[*apiv1.Principal]bool{agentOf("n2"): true, root: false} {
		r := rigOfFourNodes(t, level.KeptBounds)
		spec := batchSpec()
		spec.Requeue, spec.AutomaticRecovery = true, true
		job := r.submit(alice, spec)
		fence := r.start(job, r.placement(0xff, 0xf, 1, 2))
		r.must(drainer, drainOfN2(85))
		r.end(job, fence, 143)
		diagnosis := r.cleanUp(job, fence, []uint32{1, 2}).GetDiagnosis()
		if isInPlace := diagnosis.GetAction() == apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE; isInPlace != want {
			t.Errorf("drained by %s: %s", drainer.Name, text(diagnosis))
		}
	}
}
