package fsm

import (
	"slices"
	"testing"
	"time"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/reservations"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestAPoolNeverExceedsItsMaximum(t *testing.T) {
	r := newPoolRig(t)
	r.wantRefusal(r.do(member, requestOf(causeJob, 1, 2, 3, 4, 5)), "POOL_FULL", "maximum of 4")
	r.wantPower("DDDDDD")
	r.bringUp(1, 2)
	r.request(causeJob, 3, 4)
	r.must(member, releaseOf(causeIdle, 1))
	r.wantRefusal(r.do(root, requestOf(causeOperator, 5)), "POOL_FULL")
	r.must(member, r.finishOf(false, 1))
	r.must(root, requestOf(causeOperator, 2, 5))
	r.wantPower("DUBBBD")
}

func TestARequestIsNeverDoubled(t *testing.T) {
	r := newPoolRig(t)
	r.request(causeJob, 1)
	r.wantRefusal(r.do(member, requestOf(causeJob, 2, 1)), "NODE_POWER_STATE", "p1 is starting")
	r.wantRefusal(r.do(member, requestOf(causeJob, 2, 2)), "COMMAND_MALFORMED")
	r.wantPower("BD")
}

func TestStepsOfAnOldRequestLeaveANewOneAlone(t *testing.T) {
	r := newPoolRig(t)
	r.request(causeJob, 1)
	issue, fail, finish := r.issueOf(1), r.failOf(1), r.finishOf(true, 1)
	r.takeDown(causeIdle, 1)
	r.request(causeJob, 1) // in the same millisecond
	r.wantRefusal(r.do(member, issue), "NODE_POWER_STATE")
	r.must(member, fail)
	r.joinAll(1)
	r.must(member, finish)
	r.wantPower("U")
	fail.GetFail().Requests = nil
	r.wantRefusal(r.do(member, fail), "COMMAND_MALFORMED")
}

func TestANodeWithWorkIsNeverReleased(t *testing.T) {
	r := newPoolRig(t)
	r.bringUp(1, 2, 3)
	spec := batchSpec()
	spec.Requeue, spec.AutomaticRecovery, spec.Recovery = true, true, &apiv1.RecoveryPolicy{Spares: 1}
	job := r.submit(alice, spec)
	placement := r.placement(0xff, 0xf, 1, 2)
	r.must(member, &logv1.Place{JobId: job, Attempt: 1, PlacementNumber: 1, Partition: "main", Placement: placement, Spares: r.placement(0xff, 0xf, 3)})
	fence := r.m.s.Attempt(job, 1).Fence
	r.must(member, &logv1.StartAttempt{JobId: job, Fence: fence, Prepared: prepared(placement)})
	wantBusy := func(nodes ...uint32) {
		t.Helper()
		for _, cause := range []apiv1.PowerCause{causeIdle, causeOperator, causeReplacement, causeEvicted} {
			for _, number := range nodes {
				r.wantRefusal(r.do(member, releaseOf(cause, number)), "NODE_BUSY", "job 1")
			}
		}
	}
	wantBusy(1, 2, 3) // running, and a spare
	r.lose(2)
	wantBusy(1, 3) // not cleaned up
	r.report(1, job, fence, &logv1.AttemptReaped{})
	wantBusy(1, 3) // kept for the restart
	r.wantRefusal(r.do(member, releaseOf(causeIdle, 2)), "NODE_BUSY")
	r.wantPower("UUU")
}

func TestIdleNodesStayForTheMinimumAndByName(t *testing.T) {
	r := newPoolRig(t, func(p *apiv1.NodePool) { p.Nodes, p.MinNodes, p.KeepNodes = "p[1-4]", 2, "p1" })
	r.bringUp(1, 2, 3, 4)
	if result := r.do(member, releaseOf(causeIdle, 1, 2, 3, 4)); len(result.Refusals) != 2 {
		t.Fatalf("got %v", result)
	}
	r.wantPower("USSU")
	r.must(root, releaseOf(causeOperator, 1, 2, 4))
	r.wantPower("SSSS")
}

func TestANodeStaysFromShortlyBeforeItsReservationToTheEnd(t *testing.T) {
	r := newPoolRig(t)
	r.bringUp(1, 2)
	r.reserve(r.reservationIn(1000), "p[1-2]")
	r.must(member, releaseOf(causeIdle, 2))
	for _, wait := range []int64{400, 4000} {
		r.ms += wait * 1000
		r.wantRefusal(r.do(member, releaseOf(causeIdle, 1)), "NODE_RESERVED", "course")
	}
	r.ms += 200_000
	r.must(member, releaseOf(causeIdle, 1))
}

func TestAReservationChoosesNodesThatAreUpFirstAndStaysWithinTheMaximum(t *testing.T) {
	r := newPoolRig(t)
	r.bringUp(6)
	reservation := r.reservationIn(1000)
	reservation.NodeCount = 2
	if chosen, refusal := reservations.ChooseNodes(r.check(), reservation); !slices.Equal(chosen, []uint32{1, 6}) {
		t.Errorf("chose %v: %v", chosen, refusal)
	}
	reservation.NodeCount = 5
	_, refusal := reservations.ChooseNodes(r.check(), reservation)
	r.wantRefusal(txn.Refused(refusal), "RESERVATION_IMPOSSIBLE", "2 are above their pool's max_nodes")
}

func TestNoHalfGangStaysPaidFor(t *testing.T) {
	r := newPoolRig(t, func(p *apiv1.NodePool) { p.MaxNodes = 6 })
	r.bringUp(6)
	r.request(causeJob, 1, 2, 3, 4)
	r.joinAll(1, 2)
	r.occupy() // Another job has taken p1.
	r.must(member, r.failOf(4))
	r.wantPower("USSSDU")
	if !r.node(4).Power.BootFailed || r.node(2).Power.BootFailed {
		t.Error("the provider would be told of the wrong nodes' failure")
	}
}

func TestAFailureLeavesTheRestOfARequestThatIsNoGang(t *testing.T) {
	r := newPoolRig(t)
	r.request(causeOperator, 1, 2)
	r.must(member, r.failOf(2))
	r.joinAll(1)
	r.wantPower("US")
	if r.status().Failures != 1 {
		t.Errorf("half a request ended the back-off: %v", r.status())
	}
}

func TestBackOffGrowsAndEndsWithASuccess(t *testing.T) {
	r := newPoolRig(t)
	for _, want := range []int64{10, 20, 40, 80, 160, 320, 640, 900, 900} {
		r.request(causeJob, 1)
		r.request(causeJob, 2)
		r.must(member, r.failOf(1))
		r.must(member, r.failOf(2))
		r.must(member, r.finishOf(false, 1, 2))
		r.ms += want*1000 - 1
		r.wantRefusal(r.do(member, requestOf(causeJob, 1)), "POOL_BACKING_OFF", "no capacity")
		r.ms++
	}
	r.request(causeJob, 1, 2)
	r.joinAll(1)
	if r.status().Failures == 0 {
		t.Error("half a gang counts as a success")
	}
	r.joinAll(2)
	if status := r.status(); status.Failures != 0 || status.RetryTime != nil {
		t.Errorf("after a success the status is %v", status)
	}
}

func TestBackOffSparesOperatorsUnconfirmedRequestsAndChangedPools(t *testing.T) {
	r := newPoolRig(t)
	r.request(causeJob, 1)
	unconfirmed := r.failOf(1)
	unconfirmed.GetFail().Unconfirmed = true
	r.must(member, unconfirmed)
	r.request(causeJob, 2)
	r.must(member, r.failOf(2))
	r.must(root, requestOf(causeOperator, 3))
	r.must(root, poolChange())
	r.wantRefusal(r.do(member, requestOf(causeJob, 4)), "POOL_BACKING_OFF")
	r.must(root, poolChange(func(p *apiv1.NodePool) { p.GetPrograms().Resume = "/bin/repaired" }))
	r.must(member, requestOf(causeJob, 4))
}

func TestReplacementsStayWithinTheirRate(t *testing.T) {
	r := newPoolRig(t, func(p *apiv1.NodePool) { p.MaxReplacementsPerHour = new(uint32(2)) })
	r.bringUp(1, 2, 3)
	r.wantRefusal(r.do(member, releaseOf(causeReplacement, 1, 2, 3)), "POOL_KEEPS_NODE", "p3", "2 replacements")
	r.ms += time.Hour.Milliseconds() - 1
	r.wantRefusal(r.do(member, releaseOf(causeReplacement, 3)), "POOL_KEEPS_NODE")
	r.ms++
	r.must(member, releaseOf(causeReplacement, 3))
	if times := r.status().ReplacementTimes; len(times) != 1 {
		t.Errorf("old replacements are kept: %v", times)
	}
}

func TestOperatorsOnlyRequestAndReleaseAndAreAudited(t *testing.T) {
	r := newPoolRig(t)
	r.wantRefusal(r.do(alice, requestOf(causeOperator, 1)), "PERMISSION_DENIED")
	r.wantRefusal(r.do(agentOf("p1"), requestOf(causeOperator, 1)), "PERMISSION_DENIED")
	r.must(root, requestOf(causeOperator, 1, 2))
	if record := r.lastAudit(); record.Action != "change_power" || !slices.Equal(record.Subjects, []string{"node/p1", "node/p2"}) {
		t.Errorf("the audit record is %v", record)
	}
	for _, step := range []*logv1.ChangePower{requestOf(causeJob, 3), releaseOf(causeReplacement, 1), r.issueOf(1), r.failOf(1), r.finishOf(true, 1)} {
		r.wantRefusal(r.do(root, step), "PERMISSION_DENIED")
	}
}

func TestAReleaseCanWaitForTheJobsOfItsNode(t *testing.T) {
	r := newPoolRig(t, makePersistent)
	r.bringUp(1)
	end, clean := r.occupy()
	release := releaseOf(causeOperator, 1)
	release.GetRelease().WhenIdle = true
	r.must(root, release)
	r.wantDrain("powering down")
	r.resumeNode("p1")
	if r.wantDrain(""); r.node(1).Power.ReleaseWhenIdle {
		t.Fatal("a resume does not withdraw the release")
	}
	r.must(root, release)
	end()
	r.wantPower("U")
	clean()
	r.wantPower("S")
	r.must(member, r.finishOf(false, 1))
	if !pools.CanRequest(r.node(1)) {
		t.Errorf("the drain outlives the release: %v", r.node(1))
	}
}

func TestAnEvictedNodeGivesNoticeAndIsReleased(t *testing.T) {
	r := newPoolRig(t, func(p *apiv1.NodePool) { p.MinNodes, p.MaxReplacementsPerHour = 2, new(uint32(0)) })
	r.bringUp(1, 2)
	end, clean := r.occupy()
	evictionOf := func(name string) *logv1.UpdateNodes {
		eviction := r.drainOf(name)
		eviction.Request.EndWorkAfterS = 20
		return eviction
	}
	r.wantRefusal(r.do(agentOf("p1"), r.drainOf("p1")), "PERMISSION_DENIED")
	r.wantRefusal(r.do(agentOf("p2"), evictionOf("p1")), "PERMISSION_DENIED")
	r.must(root, r.drainOf("p2"))
	r.must(agentOf("p1"), evictionOf("p1"))
	r.must(agentOf("p2"), evictionOf("p2"))
	r.wantPower("US")
	if notice := records.NoticeOf(r.m.s.Attempt(1, 1)); notice.GetLeadS() != 20 {
		t.Errorf("the job's notice is %v", notice)
	}
	end()
	clean()
	r.must(member, r.finishOf(true, 1, 2))
	if n := r.node(1); !pools.CanRequest(n) || n.Power.Cause != causeEvicted || r.node(2).ReasonBy != "root" {
		t.Errorf("p1 is %v, p2 %v", n, r.node(2))
	}
}

func TestOnlyAProvidersConfirmationConfirmsCleanupOnALostNode(t *testing.T) {
	for _, confirmed := range []bool{true, false} {
		r := newPoolRig(t)
		r.bringUp(1)
		r.occupy()
		r.lose(1)
		r.must(member, releaseOf(causeReplacement, 1))
		r.wantPower("S")
		if r.m.s.Attempt(1, 1).State != attemptRunning {
			t.Fatal("the job ends before its machine is gone")
		}
		r.must(member, r.finishOf(confirmed, 1))
		r.wantPower("D")
		a, n := r.m.s.Attempt(1, 1), r.node(1)
		if records.IsLive(a) || (a.State == attemptEnded) != confirmed || pools.CanRequest(n) != confirmed || n.LostOnSilence {
			t.Fatalf("confirmed %t: the attempt is %v, the node %v", confirmed, a, n)
		}
		if !confirmed {
			r.wantRefusal(r.do(root, requestOf(causeOperator, 1)), "NODE_BUSY", "muster nodes fenced p1")
		}
	}
}

func TestAMachineThatVanishesEndsItsJobs(t *testing.T) {
	r := newPoolRig(t)
	r.bringUp(1)
	r.occupy()
	r.must(member, r.finishOf(false, 1))
	r.wantPower("U")
	r.must(member, r.finishOf(true, 1))
	r.wantPower("D")
	if a := r.m.s.Attempt(1, 1); a.State != attemptEnded || !pools.CanRequest(r.node(1)) {
		t.Errorf("the attempt is %v, the node %v", a, r.node(1))
	}
}
