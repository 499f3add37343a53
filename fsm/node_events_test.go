package fsm

import (
	"fmt"
	"slices"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestEachPeriodOutOfServiceIsOneEvent(t *testing.T) {
	r := newRepairRig(t, 2, false)
	for _, change := range []func(){
		func() { r.must(root, drainOfN1("fan")) },
		func() { r.reportChecks(1, deadLink()) }, // The operator's drain goes on.
		func() { r.must(member, &logv1.LoseNode{Node: 1, Epoch: r.m.s.Node(1).Epoch, Sentence: "silent"}) },
		func() { r.bootNode("n1", "second") },
		func() { r.must(root, resumeOfN1()) },
		func() { r.must(root, drainOfN1("disk")) },
	} {
		change()
		r.wait(600)
	}
	r.restore()
	list := NodeEvents(r.check())
	var got []string
	for _, e := range list.Events {
		minute := (e.StartTime.Seconds - list.Events[0].StartTime.Seconds) / 60
		got = append(got, fmt.Sprintf("%d %s down=%t open=%t", minute, e.Message, e.Down, e.EndTime == nil))
	}
	want := []string{"0 fan down=false open=false", "20 fan down=true open=false", "30 fan down=false open=false", "50 disk down=false open=true"}
	if !slices.Equal(got, want) || list.CompleteTime != nil {
		t.Errorf("got %q, complete from %v", got, list.CompleteTime)
	}
}

func TestTheOldestNodeEventsAreDropped(t *testing.T) {
	r := newRepairRig(t, 200, false)
	drain := &apiv1.UpdateNodesRequest{Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}}
	for n := range r.m.s.Nodes() {
		drain.Names = append(drain.Names, n.Spec.Name)
	}
	for round := range 102 {
		r.ms += 1000
		drain.Reason = fmt.Sprint(round)
		r.must(root, &logv1.UpdateNodes{Request: drain})
	}
	if list := NodeEvents(r.check()); len(list.Events) != 20_000+200 || list.Events[0].Message != "1" || list.CompleteTime == nil {
		t.Errorf("%d events from %v, complete from %v", len(list.Events), list.Events[0], list.CompleteTime)
	}
}
