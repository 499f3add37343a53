package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/parts/nodes"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// repairRig has a check "fabric", whose failures are repaired by a program and then by a reboot.
type repairRig struct{ *rig }

func newRepairRig(t *testing.T, nodes int, hasRule bool) repairRig {
	r := repairRig{newRig(t)}
	r.boot()
	for i := range nodes {
		r.bootNode(fmt.Sprint("n", i+1), "first")
	}
	settings := &apiv1.Settings{HealthChecks: []*apiv1.HealthCheck{{Name: "fabric", Command: []string{"/c"}, Times: []apiv1.CheckTime{apiv1.CheckTime_CHECK_TIME_PERIODIC}}}}
	if hasRule {
		settings.Repairs = []*apiv1.RepairRule{{Faults: []string{"fabric"}, Actions: []*apiv1.RepairAction{
			{Kind: apiv1.RepairAction_KIND_PROGRAM, Command: []string{"/reset"}}, {Kind: apiv1.RepairAction_KIND_REBOOT},
		}}}
	}
	r.configureSettings(settings)
	return r
}

func (r repairRig) bootNode(name, boot string) {
	spec := nodeSpec(name, 8, 4)
	spec.CanReboot = new(true)
	r.must(member, &logv1.JoinNode{Spec: spec, Instance: instance(name+boot, "1"), TakesOver: true})
}

func (r repairRig) wait(seconds int64) {
	r.ms += 1000 * seconds
	r.must(member, &logv1.Tick{})
}

// finishPhase reports the end of an action or a test with the conditions after it.
func (r repairRig) finishPhase(node uint32, conditions ...*apiv1.Condition) {
	n := r.m.s.Node(node)
	result := &apiv1.RepairResult{Serial: n.Repair.GetSerial()}
	r.must(agentOf(n.Spec.Name), &logv1.ReportHealth{Node: node, Epoch: n.Epoch, Instance: n.Instance, Conditions: conditions, Repair: result})
}

func (r repairRig) wantReason(node uint32, prefix string) {
	r.t.Helper()
	r.restore()
	if n := r.check().Node(node); n.Drain != (prefix != "") || !strings.HasPrefix(n.Reason, prefix) {
		r.t.Fatalf("want the drain %q; the node is %s", prefix, text(n))
	}
}

func (r repairRig) countDrained() (count int) {
	for n := range r.check().Nodes() {
		if n.Drain {
			count++
		}
	}
	return count
}

func (r *rig) incidents() (all []*apiv1.Incident) {
	for e := range r.m.s.Entries(state.EntryIncident) {
		all = append(all, e.GetIncident())
	}
	return all
}

func TestRepeatedFaultsEscalateUntilTheNodeNeedsAPerson(t *testing.T) {
	r := newRepairRig(t, 2, true)
	r.reportChecks(1, deadLink())
	r.wait(59)
	r.wantReason(1, "fabric: port 1 is down")
	r.wait(1)
	r.wantReason(1, "in repair (program)")
	r.finishPhase(1)
	r.wantReason(1, "being tested")
	r.finishPhase(1)
	r.wantReason(1, "")

	r.reportChecks(1, deadLink())
	r.wait(60)
	if n := r.check().Node(1); n.Reboot.GetState() != rebootIssued {
		t.Fatalf("the second repair is no reboot: %s", text(n))
	}
	r.bootNode("n1", "second")
	r.wantReason(1, "being tested")
	r.finishPhase(1, deadLink())
	r.wantReason(1, "needs a person: fabric: port 1 is down; reboot failed")
	r.reportChecks(1)
	r.wait(30 * 86_400)
	r.wantReason(1, "needs a person")

	r.must(root, &logv1.AdministerNodes{Request: &logv1.AdministerNodes_RecordRepair{RecordRepair: &apiv1.RecordRepairRequest{Names: []string{"n1"}, Reason: "cable"}}})
	r.wantReason(1, "being tested")
	r.finishPhase(1)
	r.wantReason(1, "")
	r.reportChecks(1, deadLink())
	r.wait(60)
	r.wantReason(1, "in repair (program)")
}

func TestARepairWaitsForJobsAndYieldsToAnOperator(t *testing.T) {
	r := newRepairRig(t, 2, true)
	job := r.submit(alice, runSpec())
	r.start(job, r.placement(0xff, 0xf, 1))
	r.reportChecks(1, deadLink())
	r.wait(3600)
	r.wantReason(1, "waits for its repair")
	r.must(root, drainOfN1("mine"))
	r.vacate(job)
	r.wait(3600)
	r.wantReason(1, "mine")
	r.must(root, resumeOfN1())
	r.wait(3600)
	r.wantReason(1, "")
	if n := r.m.s.Node(1); len(n.Repairs) > 0 {
		t.Errorf("it was repaired: %s", text(n))
	}
}

func TestARepairWithoutAnAnswerGoesOnToTheNextAction(t *testing.T) {
	r := newRepairRig(t, 2, true)
	r.reportChecks(1, deadLink())
	r.wait(60)
	r.wait(900)
	r.wantReason(1, "in repair (reboot)")
	r.wait(nodes.DefaultRebootTimeoutS)
	r.wantReason(1, "needs a person: fabric: port 1 is down; reboot failed (the node did not come back)")
}

func TestAFaultOnAllNodesDrainsAndRepairsNoMoreThanTheCap(t *testing.T) {
	const nodes, limit = 100, 5
	for _, c := range []struct {
		hasRule bool
		gpus    []uint64
	}{{false, nil}, {true, nil}, {true, []uint64{1}}} {
		r := newRepairRig(t, nodes, c.hasRule)
		for node := range uint32(nodes) {
			fault := deadLink()
			fault.GpuMask = c.gpus
			r.reportChecks(node+1, fault)
		}
		for range 48 {
			r.wait(1800)
		}
		repaired := slices.DeleteFunc(slices.Collect(r.m.s.Nodes()), func(n *apiv1.Node) bool { return len(n.Repairs) == 0 })
		if r.countDrained() != limit || c.hasRule && len(repaired) != limit {
			t.Errorf("%v: after a day %d nodes are drained, and %d were repaired", c, r.countDrained(), len(repaired))
		}
	}
}

func TestOnlyDrainsThatLastUseUpTheCap(t *testing.T) {
	r := newRepairRig(t, 16, false)
	r.reportChecks(1, deadLink())
	r.reportChecks(1)
	r.reportChecks(2, deadLink())
	r.reportChecks(3, deadLink())
	r.wantReason(2, "fabric")
	r.wantReason(3, "")
	r.wait(3600)
	r.wantReason(3, "fabric")
}

func TestARebootWithADeadlineGivesNoticeAndReturnsEveryNode(t *testing.T) {
	r := newRepairRig(t, 3, false)
	spec := runSpec()
	spec.Requeue = true
	job := r.submit(alice, spec)
	fence := r.start(job, r.placement(0xff, 0xf, 1, 2))
	r.must(root, &logv1.AdministerNodes{Request: &logv1.AdministerNodes_Reboot{Reboot: &apiv1.RebootNodesRequest{All: true, EndWorkAfterS: 60}}})
	if notice := r.check().Attempt(job, 1).Notice; notice.GetLeadS() != 60 || r.countDrained() != 3 {
		t.Fatalf("%d nodes are drained, and the notice is %s", r.countDrained(), text(notice))
	}
	r.must(member, &logv1.EndAttempt{JobId: job, Fence: fence, Failure: classPreemption, Sentence: "its time is up"})
	for node := range uint32(3) {
		r.report(node+1, job, fence, &logv1.AttemptReaped{})
		r.bootNode(fmt.Sprint("n", node+1), "second")
		r.wantReason(node+1, "")
	}
	if s := r.status(job); s.State != jobPending || s.Restarts != 1 || len(r.incidents()) > 0 {
		t.Errorf("the job is %s, with the incidents %v", text(s), r.incidents())
	}
}

func TestRepairRulesThatCannotWorkAreRefused(t *testing.T) {
	reboot := []*apiv1.RepairAction{{Kind: apiv1.RepairAction_KIND_REBOOT}}
	for want, rule := range map[string]*apiv1.RepairRule{
		"needs faults":         {Actions: reboot},
		"needs 1 to 8":         {Faults: []string{"gpu"}},
		`nothing reports as`:   {Faults: []string{"gpus"}, Actions: reboot},
		"use link/LINK_DOWN":   {Faults: []string{"link/LINKDOWN"}, Actions: reboot},
		"rule 2 never applies": {Faults: []string{"prolog/FAILED"}, Actions: reboot},
		"upper case":           {Faults: []string{"link/down"}, Actions: reboot},
		"controller_program":   {Faults: []string{"node/DOWN"}, Actions: reboot},
		"an absolute path":     {Faults: []string{"gpu"}, Actions: []*apiv1.RepairAction{{Kind: apiv1.RepairAction_KIND_PROGRAM}}},
		"takes neither comma":  {Faults: []string{"gpu"}, Actions: []*apiv1.RepairAction{{Kind: apiv1.RepairAction_KIND_REBOOT, Command: []string{"/r"}}}},
	} {
		r := newRig(t)
		r.boot()
		configuration := testConfiguration()
		configuration.Settings = &apiv1.Settings{Repairs: []*apiv1.RepairRule{{Faults: []string{"prolog"}, Actions: reboot}, rule}}
		if refusal := r.do(member, &logv1.Configure{Configuration: configuration}).Refusal; !strings.Contains(refusal.GetSentence(), want) {
			t.Errorf("%q is missing in %s", want, text(refusal))
		}
	}
}

func TestANodeIsChargedOnlyForWorkThatHadStarted(t *testing.T) {
	r := newRepairRig(t, 2, false)
	spec := runSpec()
	spec.Requeue, spec.AutomaticRecovery = true, true
	r.placeOn(r.submit(alice, spec), r.placement(0xff, 0xf, 1))
	r.start(r.submit(alice, spec), r.placement(0xff, 0xf, 2))
	r.ms += 100_000
	r.bootNode("n1", "second")
	r.bootNode("n2", "second")
	if v := r.check(); len(v.Node(1).Faults) != 0 || len(v.Node(2).Faults) != 1 {
		t.Errorf("the nodes are %s and %s", text(v.Node(1)), text(v.Node(2)))
	}
	if all := r.incidents(); len(all) != 1 || all[0].Cause != "node/DOWN" || all[0].LostGpuS != 4*100 {
		t.Errorf("the incidents are %v", all)
	}
}

func TestASiteScriptMayRebootItsNodeOrTakeItDownButEndsNoOtherDrain(t *testing.T) {
	r := newTrustRigAt(t, MaxLevel)
	repairRig{r}.bootNode("n1", "second")
	reboot := func(name string, next apiv1.RebootNextState) *logv1.AdministerNodes {
		return &logv1.AdministerNodes{Request: &logv1.AdministerNodes_Reboot{Reboot: &apiv1.RebootNodesRequest{Names: []string{name}, NextState: next}}}
	}
	comment, down := drainOfN1(""), drainOfN1("xid")
	comment.Request.Change, down.Request.Change = &apiv1.UpdateNodesRequest_Comment{Comment: "x"}, &apiv1.UpdateNodesRequest_Down{Down: true}
	r.wantRefusal("a comment", scriptOnN1, comment, "")
	r.wantRefusal("its reboot", scriptOnN1, reboot("n1", apiv1.RebootNextState_REBOOT_NEXT_STATE_DOWN), "")
	repairRig{r}.bootNode("n1", "third")
	r.wantRefusal("another's reboot", scriptOnN1, reboot("n2", 0), notTrusted)
	r.wantRefusal("its removal", scriptOnN1, &logv1.AdministerNodes{Request: &logv1.AdministerNodes_Remove{Remove: &apiv1.RemoveNodesRequest{Names: []string{"n1"}}}}, notTrusted)
	r.must(member, drainOfN1("mine"))
	r.wantRefusal("a reboot that resumes", scriptOnN1, reboot("n1", apiv1.RebootNextState_REBOOT_NEXT_STATE_RESUME), notTrusted)
	r.wantRefusal("down", scriptOnN1, down, "")
	if n := r.check().Node(1); n.State != nodeDown || n.Reason != "mine" || n.Comment != "x" {
		t.Errorf("the node is %s", text(n))
	}
}
