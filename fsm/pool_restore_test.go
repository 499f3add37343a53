package fsm

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/proto/adoption"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestARestoreLeavesUnknownMachinesAloneUntilTheyHadTimeToReport(t *testing.T) {
	lost := newPoolRig(t)
	lost.bringUp(1, 3)
	lost.must(member, releaseOf(causeIdle, 3))
	lost.request(causeJob, 4)
	histories := &twoHistories{lost: lost.rig}
	histories.takeBackup()
	lost.bringUp(2)
	r := poolRig{nodeRig{histories.restore()}}
	r.wantRefusal(r.do(member, requestOf(causeJob, 2)), "RESTORE_OPEN")
	r.wantRefusal(r.do(member, releaseOf(causeIdle, 1)), "RESTORE_OPEN")
	r.finishRestore(true)
	r.wantRefusal(r.do(member, requestOf(causeJob, 2)), "NODE_DRAINED")
	r.do(member, releaseOf(causeIdle, 2, 3, 4, 5, 6))
	for number := uint32(2); number <= 6; number++ {
		if state := r.node(number).Power.State; state != pools.Down {
			t.Fatalf("node %d is %v before the deadline", number, state)
		}
	}

	r.must(member, joinOf(rebootableSpec("p5"), "late boot"))
	r.must(member, releaseOf(causeOperator, 6))
	r.do(member, releaseOf(causeIdle, 5))
	if late := r.node(5); late.Power.State != pools.Up || late.Drain || r.node(6).Power.State != pools.Stopping {
		t.Fatalf("the late machine is %v, and the one that the operator released %v", late, r.node(6))
	}
	r.ms += 2 * 60_000
	r.reportAwaitingAdoption(5)
	r.do(member, releaseOf(causeIdle, 5))
	r.ms += adoption.Wait.Milliseconds()
	r.must(member, releaseOf(causeIdle, 2, 3, 4))
	r.wantPower("USSSUS")
	r.must(member, r.finishOf(false, 2, 3, 4, 6))
	r.request(causeJob, 2)
	if r.machineOf(2) == lost.machineOf(2) {
		t.Error("a request number is used again")
	}
}

func TestAMachineThatEnrolledAfterTheBackupIsAcceptedAndReleasedOnesAreNot(t *testing.T) {
	lost := newPoolRig(t)
	lost.bringUp(1, 2)
	released := access.HostRecord(&lost.m.s.View, "p1").AgentKey
	lost.takeDown(causeIdle, 1, 2)
	histories := &twoHistories{lost: lost.rig}
	histories.takeBackup()
	afterBackup := lost.stamp().AsTime()
	r := poolRig{nodeRig{histories.restore()}}
	r.finishRestore(true)
	enrol := func(name, key string, issued time.Time) *logv1.Result {
		enrolment := enrolmentOf(name, "", "")
		enrolment.Host.AgentKey, enrolment.Host.JoinTime = key, timestamppb.New(issued)
		return r.do(member, enrolment)
	}
	key := hashOf([]byte("new machine"))
	r.wantRefusal(enrol("p1", released, afterBackup), "HOST_REMOVED")
	r.wantRefusal(enrol("p1", key, afterBackup.Add(-time.Hour)), "HOST_REMOVED")
	r.must(member, releaseOf(causeOperator, 2))
	r.wantRefusal(enrol("p2", key, afterBackup), "HOST_REMOVED")
	if refusal := enrol("p1", key, afterBackup).Refusal; refusal != nil || identity.CheckCertificate(&r.m.s.View, "p1", false, key) != nil {
		t.Fatalf("the machine is refused: %v", refusal)
	}
}
