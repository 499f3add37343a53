package fsm

import (
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

var scriptOnN1 = userOn("n1", 0, "root")

func (r *rig) wantDrainOfN1(reason string) {
	r.t.Helper()
	if n := r.check().Node(1); n.Drain != (reason != "") || n.Reason != reason {
		r.t.Errorf("want the drain %q; the node is %s", reason, text(n))
	}
}

func (r *rig) reportOnN1(conditions ...*apiv1.Condition) {
	n := r.check().Node(1)
	r.must(member, &logv1.ReportHealth{Node: 1, Epoch: n.Epoch, Instance: n.Instance, Conditions: conditions})
}

func TestASiteScriptDrainsAndResumesItsOwnNodeOnly(t *testing.T) {
	r := newTrustRigAt(t, level.OwnDrains)
	r.wantRefusal("a drain", scriptOnN1, drainOfN1("NHC"), "")
	r.reportOnN1()
	r.wantDrainOfN1("NHC")
	r.wantRefusal("a resume by another node", userOn("n2", 0, "root"), resumeOfN1(), notTrusted)
	for range 2 {
		r.wantRefusal("a resume", scriptOnN1, resumeOfN1(), "")
		r.wantDrainOfN1("")
	}
	withDeadline, down := drainOfN1("x"), drainOfN1("x")
	withDeadline.Request.EndWorkAfterS, down.Request.Change = 1, &apiv1.UpdateNodesRequest_Down{Down: true}
	for what, op := range map[string]*logv1.UpdateNodes{
		"another node": drainOf("n2"), "two nodes": drainOf("n1", "n2"), "a deadline": withDeadline, "down": down,
	} {
		r.wantRefusal(what, scriptOnN1, op, notTrusted)
	}
	r.wantRefusal("a drain", userOn("n1", 700, "olga"), drainOfN1("x"), notTrusted)
	r.wantRefusal("a drain", userOn("n1", 1000, "alice"), drainOfN1("x"), "PERMISSION_DENIED")
	r.wantDrainOfN1("")
	newTrustRigAt(t, level.OwnDrains-1).wantRefusal("a drain at the released level", scriptOnN1, drainOfN1("x"), notTrusted)
}

func TestASiteScriptEndsNoDrainButItsOwn(t *testing.T) {
	r := newTrustRigAt(t, level.OwnDrains)
	r.must(scriptOnN1, drainOfN1("NHC"))
	r.must(userOn("n3", 0, "root"), drainOfN1("repair"))
	r.must(scriptOnN1, drainOfN1("NHC"))
	r.wantRefusal("a resume", scriptOnN1, resumeOfN1(), "PERMISSION_DENIED")
	r.wantDrainOfN1("repair")
	r.must(root, resumeOfN1())

	r.reportOnN1(&apiv1.Condition{Owner: "fabric", Code: "CHECK_FAILED", Severity: conditionFailed, Reason: "down"})
	r.wantRefusal("a resume", scriptOnN1, resumeOfN1(), "PERMISSION_DENIED")
	r.must(scriptOnN1, drainOfN1("NHC"))
	r.must(scriptOnN1, resumeOfN1())
	r.wantDrainOfN1("fabric: down")
	r.reportOnN1()
	r.wantDrainOfN1("")
}
