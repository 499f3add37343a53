package fsm

import (
	"testing"

	"github.com/muster-hpc/muster/fsm/internal/repair"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestABusyNodeThatWasRepairedByHandReturnsOnlyAfterItsTest(t *testing.T) {
	repaired := &logv1.AdministerNodes{Request: &logv1.AdministerNodes_RecordRepair{
		RecordRepair: &apiv1.RecordRepairRequest{Names: []string{"n1"}, Reason: "cable"},
	}}
	for name, then := range map[string]func(r repairRig, job uint32){
		"it passes": func(r repairRig, job uint32) {
			r.vacate(job)
			r.wantReason(1, "being tested")
			r.finishPhase(1)
			r.wantReason(1, "")
		},
		"it fails": func(r repairRig, job uint32) {
			r.vacate(job)
			r.finishPhase(1, deadLink())
			r.wantReason(1, "needs a person")
		},
		"an operator drains it": func(r repairRig, job uint32) {
			r.must(root, drainOfN1("again"))
			r.vacate(job)
			r.finishPhase(1)
			r.wantReason(1, "again")
		},
		"an operator resumes it": func(r repairRig, job uint32) {
			r.must(root, resumeOfN1())
			r.vacate(job)
			r.wantReason(1, "")
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRepairRig(t, 2, false)
			job := r.submit(alice, runSpec())
			r.start(job, r.placement(0xff, 0xf, 1))
			r.must(root, repaired)
			r.wantReason(1, "") // A node in service stays there.
			r.must(root, drainOfN1("mine"))
			r.must(root, repaired)
			r.wait(3600)
			r.finishPhase(1)
			r.wantReason(1, "is tested when it is idle")
			then(r, job)
		})
	}
}

func TestALaterRepairNeitherForgetsASuspectNorEscalatesForIt(t *testing.T) {
	const day = 86_400
	r := newRepairRig(t, 2, false)
	r.configureSettings(&apiv1.Settings{Repairs: []*apiv1.RepairRule{{
		Faults: []string{"gpu", repair.FaultSuspect}, Actions: []*apiv1.RepairAction{{Kind: apiv1.RepairAction_KIND_TEST}},
	}}})
	asSuspect := &apiv1.RepairRecord{Time: r.m.store.Now(), Fault: repair.FaultSuspect}
	for _, wantRecords := range []int{2, 1} { // after 20 and after 40 days
		r.wait(20 * day)
		step := r.m.nodes.RepairStep(r.m.s.Node(1), nil)
		n := step.Node
		n.Repairs = []*apiv1.RepairRecord{asSuspect, {Time: asSuspect.Time, Fault: "gpu/XID"}}
		n.Conditions = []*apiv1.Condition{{Owner: "gpu", Code: "XID", Severity: conditionFailed}}
		n.Repair = &apiv1.NodeRepair{State: apiv1.NodeRepair_STATE_DRAINING, Fault: "gpu/XID"}
		if step.Take() != repair.Advanced || len(n.Repairs) != wantRecords || repair.WasSuspect(step.View, n) != (wantRecords == 2) {
			t.Errorf("want a test and %d records; the node is %s", wantRecords, text(n))
		}
	}
}
