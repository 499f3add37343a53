package control

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func (r *rig) reserve(change *apiv1.ChangeReservationRequest, nodes ...uint32) {
	r.t.Helper()
	r.must(&logv1.Command{Op: &logv1.Command_ChangeReservation{ChangeReservation: &logv1.ChangeReservation{Request: change, Nodes: nodes}}})
}

func making(x *apiv1.Reservation) *apiv1.ChangeReservationRequest {
	return &apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Create{Create: x}}
}

// urgentTier adds a partition whose jobs may have the nodes of others.
func (r *rig) urgentTier() {
	r.t.Helper()
	c := proto.CloneOf(r.log.View().Configuration())
	c.Partitions = append(c.Partitions, &apiv1.Partition{Name: "urgent", Nodes: "ALL", PriorityTier: 9})
	if c.Settings == nil {
		c.Settings = &apiv1.Settings{}
	}
	c.Settings.PreemptMode, c.Settings.PreemptGraceS = apiv1.PreemptMode_PREEMPT_MODE_REQUEUE, 60
	r.must(&logv1.Command{Op: &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: c}}})
}

func TestJobsAreToldOfMaintenanceAndMakeWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		for _, a := range r.cluster(2) {
			a.tidy.Store(true)
		}
		long := spec(1)
		long.TimeLimitS = 10 * 3600
		id := r.submit(long)
		r.eventually(time.Second, "started", r.running(id))
		at := time.Now().Add(time.Hour)
		fans := &apiv1.Reservation{Name: "fans", StartTime: stamp(at), EndTime: stamp(at.Add(time.Hour)), NodeList: "ALL", Maintenance: true}
		r.reserve(making(fans))
		notice := func() *apiv1.Notice { return records.NoticeOf(r.log.View().Attempt(id, 1)) }
		time.Sleep(50 * time.Minute)
		if n := notice(); n != nil {
			t.Errorf("told long before it needs to know: %v", n)
		}
		r.eventually(10*time.Minute, "told", func() bool { return notice() != nil })
		if left := time.Until(at); left < 110*time.Second || left > 130*time.Second {
			t.Errorf("told %v before the begin", left)
		}
		r.reserve(&apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Remove{Remove: "fans"}})
		r.eventually(2*time.Second, "the notice is taken back", func() bool { return notice() == nil })
		r.reserve(making(fans))
		r.eventually(2*time.Second, "told again", func() bool { return notice() != nil })
		r.depose()
		r.lead()
		r.eventually(3*time.Minute, "made way", func() bool { return r.job(id).Status.State == apiv1.JobState_JOB_STATE_PENDING })
		if early := time.Until(at); early > 0 || early < -10*time.Second {
			t.Errorf("ended %v before the begin", early)
		}
		time.Sleep(30 * time.Minute)
		if s := r.job(id).Status; s.State != apiv1.JobState_JOB_STATE_PENDING || s.Attempt != 1 {
			t.Errorf("during maintenance it is %v", s)
		}
		r.eventually(40*time.Minute, "begins again", r.running(id))
	})
}

func TestAFailedNodeOfAReservationIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.cluster(4)
		at := time.Now().Add(time.Hour)
		r.reserve(making(&apiv1.Reservation{Name: "course", StartTime: stamp(at), EndTime: stamp(at.Add(time.Hour)), NodeCount: 2, Users: []string{"alice"}}), 1, 2)
		nodes := func() []uint32 { return r.log.View().Entry("reservation/course").GetReservation().GetNodes() }
		drain := func(name string) {
			r.must(&logv1.Command{Op: &logv1.Command_UpdateNodes{UpdateNodes: &logv1.UpdateNodes{Request: &apiv1.UpdateNodesRequest{
				Names: []string{name}, Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}, Reason: "a fan"}}}})
		}
		drain("n2")
		time.Sleep(30 * time.Second)
		if got := nodes(); !slices.Equal(got, []uint32{1, 2}) {
			t.Errorf("replaced at once: %v", got)
		}
		r.eventually(time.Minute, "replaced", func() bool { return slices.Equal(nodes(), []uint32{1, 3}) })
		drain("n3")
		drain("n4")
		alarmed := func() bool {
			return slices.ContainsFunc(r.control.Status().Alarms, func(s string) bool { return strings.Contains(s, "course lacks 1 of 2 nodes") })
		}
		r.eventually(3*time.Minute, "an alarm", alarmed)
	})
}

// The leader is killed between the notice and the end, and after the end: the victim is ended once, when its time is over, and the nodes go to who needs
// them.
func TestANewLeaderGoesOnWithPreemption(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		for _, a := range r.cluster(1) {
			a.tidy.Store(true)
		}
		r.urgentTier()
		victim := r.submit(spec(1))
		r.eventually(time.Second, "started", r.running(victim))
		urgent := spec(1)
		urgent.Partitions = []string{"urgent"}
		by := r.submit(urgent)
		r.eventually(time.Second, "told", func() bool { return records.NoticeOf(r.log.View().Attempt(victim, 1)).GetForJob() == by })
		told := time.Now()
		time.Sleep(20 * time.Second)
		r.depose()
		time.Sleep(5 * time.Second)
		r.lead()
		r.eventually(time.Minute, "ended", func() bool { return r.log.View().Attempt(victim, 1).EndTime != nil })
		if took := time.Since(told); took < 59*time.Second || took > 62*time.Second {
			t.Errorf("ended after %v", took)
		}
		r.depose()
		r.lead()
		r.eventually(5*time.Second, "the urgent job runs", r.running(by))
		v := r.log.View()
		if a := v.Attempt(victim, 1); a.PreemptedBy != by || r.job(victim).Status.State != apiv1.JobState_JOB_STATE_PENDING || r.job(victim).Status.Attempt != 1 {
			t.Errorf("the victim: %v", a)
		}
		if got := r.job(by).Status.PreemptedGpuS; got < 8*60 || got > 8*70 {
			t.Errorf("%d GPU-seconds are charged", got)
		}
	})
}

func TestANoticeIsTakenBackWhenNobodyNeedsTheNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.cluster(1)
		r.urgentTier()
		victim := r.submit(spec(1))
		r.eventually(time.Second, "started", r.running(victim))
		urgent := spec(1)
		urgent.Partitions = []string{"urgent"}
		by := r.submit(urgent)
		r.eventually(time.Second, "told", func() bool { return records.NoticeOf(r.log.View().Attempt(victim, 1)).GetForJob() == by })
		r.must(&logv1.Command{Principal: &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: 1000, Name: "alice"},
			Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: []uint32{by}}}})
		time.Sleep(5 * time.Minute)
		if a := r.log.View().Attempt(victim, 1); records.NoticeOf(a) != nil || a.EndTime != nil {
			t.Errorf("ended for nobody: %v", a)
		}
	})
}

// A reservation keeps a node free for its jobs that lose one; others do not get it, whoever asks.
func TestAJobThatLosesANodeGetsASpareOfItsReservation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		agents := r.cluster(3)
		for _, a := range agents {
			a.tidy.Store(true)
		}
		r.reserve(making(&apiv1.Reservation{Name: "run", StartTime: stamp(time.Now()), EndTime: stamp(time.Now().Add(5 * time.Hour)), NodeList: "ALL", Users: []string{"alice"}, Spares: 1}))
		gang, one := spec(2), spec(1)
		gang.Reservation, one.Reservation, gang.AutomaticRecovery = "run", "run", true
		id := r.submit(gang)
		r.eventually(time.Second, "started", r.running(id))
		other := r.submit(one)
		time.Sleep(time.Minute)
		if r.running(other)() {
			t.Error("a job that lost nothing has the spare")
		}
		agents[1].stop()
		r.eventually(3*time.Minute, "begins again", func() bool { return r.job(id).Status.Attempt == 2 && r.running(id)() })
		if a := r.log.View().Attempt(id, 2); r.job(id).Status.NodeList != "n[1,3]" || a.Reservation != "run" {
			t.Errorf("it runs on %s: %v", r.job(id).Status.NodeList, a)
		}
	})
}

// oust has a job make way for an urgent one, kills the leader at a point of a decision (0: never), and returns how many points there were.
func oust(t *testing.T, at int32) (points int32) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.tidy(2)
		r.urgentTier()
		victim := r.submit(spec(2))
		r.eventually(time.Second, "started", r.running(victim))
		time.Sleep(10 * time.Second)
		var count atomic.Int32
		killed := make(chan struct{})
		r.atFaults(func(point string) {
			if !strings.HasSuffix(point, "Tick") && !strings.HasSuffix(point, "ExplainJobs") && count.Add(1) == at {
				r.cancel()
				close(killed)
			}
		})
		urgent := spec(1)
		urgent.Partitions = []string{"urgent"}
		by := r.submit(urgent)
		if at > 0 {
			<-killed
			r.depose()
			r.lead()
		}
		r.eventually(2*time.Minute, "the urgent job runs", r.running(by))
		points = count.Load()
		time.Sleep(time.Minute)
		v := r.log.View()
		if a := v.Attempt(victim, 1); a.PreemptedBy != by || r.job(victim).Status.Attempt != 1 || r.job(victim).Status.Restarts != 1 {
			t.Errorf("killed at point %d: the victim %v", at, a)
		}
		if got := r.job(by).Status; got.PreemptedGpuS < 16*60 || got.PreemptedGpuS > 16*90 || got.Attempt != 1 {
			t.Errorf("killed at point %d: the urgent job %v", at, got)
		}
	})
	return points
}

func TestALeaderThatDiesAnywhereInAPreemptionEndsTheVictimOnce(t *testing.T) {
	points := oust(t, 0)
	if points < 8 { // notice, end, placement, start: before and after each
		t.Fatalf("only %d points", points)
	}
	for at := int32(1); at <= points; at++ {
		oust(t, at)
	}
}

func TestWhoDoesTheMaintenanceMayRunJobsInIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.tidy(2)
		x := lending()
		x.Lend, x.Maintenance = false, true
		r.reserve(making(x))
		r.contend("t60")
		r.contend("t60 ra")
		if time.Sleep(10 * time.Minute); r.standing(2) != "P0 R1" {
			t.Error(r.standing(2))
		}
	})
}
