package fsm

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"testing"

	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func (r poolRig) createToken(secret string) string {
	r.t.Helper()
	hash := sha256.Sum256([]byte(secret))
	r.must(root, &logv1.ChangeJoinToken{Change: &logv1.ChangeJoinToken_Create{Create: &apiv1.CreateJoinTokenRequest{SecretSha256: hash[:], Role: roleNode}}})
	return identity.JoinTokenID(hash)
}

func TestAPoolsTokenAdmitsOneMachineAsOneNode(t *testing.T) {
	r := newPoolRig(t)
	r.request(causeJob, 1, 2)
	token := r.node(1).Power.JoinTokenId
	r.wantRefusal(r.do(member, enrolmentOf("p2", token, "a")), "JOIN_TOKEN_WRONG_NODE", "--name p1")
	r.wantRefusal(r.do(member, enrolmentOf("static", token, "a")), "JOIN_TOKEN_WRONG_NODE")
	for range 2 { // The same machine may repeat its join.
		r.must(member, enrolmentOf("p1", token, "a"))
		r.wantRefusal(r.do(member, enrolmentOf("p1", token, "b")), "JOIN_TOKEN_USED")
	}
	r.must(member, r.issueOf(1, 2)) // by a new leader
	r.wantRefusal(r.do(member, enrolmentOf("p1", token, "b")), "JOIN_TOKEN_USED")
	r.must(member, joinOf(rebootableSpec("p1"), "boot"))
	r.wantRefusal(r.do(member, enrolmentOf("p1", token, "b")), "JOIN_TOKEN_UNKNOWN")
	r.wantPower("UB")
}

func TestAMachineOfAnOldRequestNeverJoins(t *testing.T) {
	r := newPoolRig(t)
	r.request(causeJob, 1, 2)
	r.must(member, enrolmentOf("p1", r.node(1).Power.JoinTokenId, "old"))
	unused := r.node(2).Power.JoinTokenId
	r.takeDown(causeIdle, 1, 2)
	r.request(causeJob, 1, 2)
	r.wantRefusal(r.do(member, enrolmentOf("p2", unused, "late")), "JOIN_TOKEN_UNKNOWN")
	r.wantRefusal(r.do(member, joinOf(rebootableSpec("p1"), "old boot")), "HOST_REMOVED")
	r.wantRefusal(r.do(member, enrolmentOf("p1", r.node(1).Power.JoinTokenId, "old")), "HOST_KEY_REVOKED")
	r.joinAll(1)
	v := r.check()
	if identity.CheckCertificate(v, "p1", false, hashOf([]byte("old"))) == nil || identity.CheckCertificate(v, "p1", false, hashOf([]byte(r.machineOf(1)))) != nil {
		t.Error("the name does not have the new key alone")
	}
}

func TestManyCyclesLeaveNothingBehind(t *testing.T) {
	r := newPoolRig(t)
	for range 50 {
		r.bringUp(1, 2)
		r.takeDown(causeIdle, 1, 2)
	}
	v := r.check()
	hosts, tokens := slices.Collect(v.Entries(state.EntryHost)), slices.Collect(v.Entries(state.EntryJoinToken))
	if len(hosts) != 2 || len(tokens) != 0 || len(r.node(1).FormerBootIds) != 0 {
		t.Errorf("%d hosts and %d tokens are left, and p1 is %v", len(hosts), len(tokens), r.node(1))
	}
}

func TestAPoolsTokensDoNotCountAgainstTheLimit(t *testing.T) {
	r := newPoolRig(t, func(p *apiv1.NodePool) { p.Nodes, p.MaxNodes = "", identity.MaxJoinTokens })
	r.request(causeJob, slices.Collect(r.m.s.PartitionNodes("main").All())...)
	r.createToken("secret")
}

func TestAnOrdinaryTokenAdmitsOnlyARequestedMachine(t *testing.T) {
	r := newPoolRig(t)
	token := r.createToken("in the image")
	r.wantRefusal(r.do(member, enrolmentOf("p1", token, "a")), "NODE_POWER_STATE", "muster pools up p1")
	r.request(causeJob, 1)
	r.must(member, enrolmentOf("p1", token, "a"))
	r.wantRefusal(r.do(member, enrolmentOf("p1", token, "b")), "HOST_NAME_TAKEN")
}

func TestAPersistentMachineKeepsItsCertificateAndIsAdoptedIfItJoinsUnasked(t *testing.T) {
	r := newPoolRig(t, makePersistent)
	r.must(member, enrolmentOf("p1", r.createToken("by hand"), "disk"))
	join := joinOf(rebootableSpec("p1"), "boot")
	r.must(member, join)
	r.wantPower("U")
	r.must(member, releaseOf(causeIdle, 1))
	r.wantRefusal(r.do(member, join), "NODE_POWER_STATE", "being released")
	r.must(member, r.finishOf(false, 1))
	if daemons := identity.DaemonCertificates(r.check()); len(daemons) != 0 {
		t.Errorf("a rotation of the CA would wait for %v", daemons)
	}
	r.request(causeJob, 1)
	r.must(member, join)
	r.wantPower("U")
}

func TestMachinesSmallerThanTheShapeCauseNoEndlessRequests(t *testing.T) {
	r := newPoolRig(t)
	requests := 0
	for ; requests < 20; requests++ {
		nodes := slices.Collect(r.m.s.PoolNodes("p"))
		free := slices.IndexFunc(nodes, pools.CanRequest)
		if free < 0 {
			break
		}
		n := nodes[free]
		r.request(causeJob, n.Number)
		r.wantRefusal(r.arrive(n.Number, nodeSpec(n.Spec.Name, 8, 3)), "NODE_UNDERSIZED", "needs gpu:h100:4, has gpu:h100:3")
		r.must(member, r.finishOf(false, n.Number))
		r.ms += pools.MaxBackOff.Milliseconds()
	}
	if requests != 6 || r.status().Failures != 6 {
		t.Fatalf("%d requests for 6 names; the status is %v", requests, r.status())
	}
	r.resumeNode("p1")
	r.bringUp(1)
	r.request(causeOperator, 2)
	if result := r.arrive(2, nodeSpec("p2", 4, 4)); result.Refusal != nil || !r.node(2).Drain {
		t.Errorf("an operator's machine does not stay up and drained: %v", result)
	}
	r.must(root, poolChange(func(p *apiv1.NodePool) { p.Shape.Gpus = 3 }))
	r.bringUp(3)
	r.wantPower("UUUDDD")
}

func TestAMachineGetsWhatOnlyItsShapeCanSay(t *testing.T) {
	r := newPoolRig(t, func(p *apiv1.NodePool) {
		p.Shape.Features, p.Shape.Block, p.Shape.MemoryMb = []string{"spot"}, "b1", 1020
	})
	r.bringUp(1)
	joined := r.node(1)
	r.must(member, joinOf(rebootableSpec("p1"), joined.Instance.BootId))
	spec := joined.Spec
	if got := fmt.Sprint(spec.Features, spec.Block, spec.MemoryMb, spec.AgentAddress); got != "[spot]b11020p1:1" || r.node(1) != joined {
		t.Errorf("p1 joined as %s, and is %v after its agent returned", got, r.node(1))
	}
}

func TestAFreshMachineInheritsOnlyAnOperatorsDrain(t *testing.T) {
	for _, persistent := range []bool{false, true} {
		r := newPoolRig(t, func(p *apiv1.NodePool) { p.GetPrograms().Persistent = persistent })
		r.bringUp(1, 2)
		r.occupy()
		r.must(member, &logv1.ReportHealth{Node: 1, Epoch: r.node(1).Epoch, Instance: r.node(1).Instance, Conditions: []*apiv1.Condition{
			{Owner: "check", Code: "BROKEN", Severity: conditionFailed, EndsWork: true},
		}})
		r.report(1, 1, r.m.s.Attempt(1, 1).Fence, &logv1.AttemptReaped{})
		r.must(root, r.drainOf("p2"))
		r.takeDown(causeReplacement, 1)
		r.takeDown(causeIdle, 2)
		n := r.node(1)
		for what, has := range map[string]bool{"drain": n.Drain, "conditions": len(n.Conditions) > 0, "faults": len(n.Faults) > 0, "untested": n.Untested} {
			if has != persistent {
				t.Errorf("persistent %t: %s is %t", persistent, what, has)
			}
		}
		r.wantRefusal(r.do(member, requestOf(causeJob, 2)), "NODE_DRAINED", "why")
		r.resumeNode("p2")
		if n := r.node(2); !pools.CanRequest(n) || n.Reason != "" {
			t.Errorf("after a resume p2 is %v", n)
		}
	}
}

func TestOnlyItsPoolRemovesANodeAndOnlyOneThatIsUpReboots(t *testing.T) {
	r := newPoolRig(t)
	r.bringUp(1)
	remove := &logv1.AdministerNodes{Request: &logv1.AdministerNodes_Remove{Remove: &apiv1.RemoveNodesRequest{Names: []string{"p2"}}}}
	r.wantRefusal(r.do(root, remove), "NODE_IN_POOL")
	rebootOf := func(request *apiv1.RebootNodesRequest) *logv1.AdministerNodes {
		return &logv1.AdministerNodes{Request: &logv1.AdministerNodes_Reboot{Reboot: request}}
	}
	r.wantRefusal(r.do(root, rebootOf(&apiv1.RebootNodesRequest{Names: []string{"p2"}})), "NODE_POWER_STATE", "powered down")
	r.must(root, rebootOf(&apiv1.RebootNodesRequest{All: true, Asap: true}))
	r.takeDown(causeOperator, 1)
	if n := r.node(1); n.Reboot != nil || !pools.CanRequest(n) {
		t.Errorf("the reboot outlives the machine: %v", n)
	}
}
