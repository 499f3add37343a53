package control

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/reservations"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// reservedSite is a cluster whose first nodes are in the reservation "run".
type reservedSite struct {
	*rig
	nodes []*agent
}

// withReservedNodes runs a test on a cluster of so many nodes. change, if not nil, alters the reservation before it is made.
func withReservedNodes(t *testing.T, reserved, total int, change func(*apiv1.Reservation), test func(*testing.T, reservedSite)) {
	synctest.Test(t, func(t *testing.T) {
		settings := &apiv1.Settings{PreemptMode: apiv1.PreemptMode_PREEMPT_MODE_REQUEUE, PreemptGraceS: 60, KeepNodesS: 300}
		s := reservedSite{rig: newRig(t, settings, Faults{})}
		defer s.end()
		s.nodes = s.cluster(total)
		var numbers []uint32
		for _, a := range s.nodes {
			a.tidy.Store(true)
			numbers = append(numbers, a.number)
		}
		r := &apiv1.Reservation{Name: "run", StartTime: stamp(time.Now()), EndTime: stamp(time.Now().Add(21 * 24 * time.Hour)),
			NodeCount: uint32(reserved), Users: []string{"alice"}}
		if change != nil {
			change(r)
		}
		s.reserve(making(r), numbers[:reserved]...)
		test(t, s)
	})
}

// start submits a job, and waits until it runs.
func (s reservedSite) start(job *apiv1.JobSpec) uint32 {
	s.t.Helper()
	id := s.submit(job)
	s.eventually(time.Second, "started", s.running(id))
	return id
}

func (s reservedSite) train(nodes uint32) uint32 {
	job := spec(nodes)
	job.Reservation, job.AutomaticRecovery, job.TimeLimitS = "run", true, 86_400
	return s.start(job)
}

// lasting is a job of one node with a time limit in hours, on some GPUs of a node that it may name.
func lasting(hours, gpus uint32, node ...string) *apiv1.JobSpec {
	job := spec(1)
	job.TimeLimitS, job.Resources.GpusPerNode, job.Resources.NodeList, job.Resources.MemoryPerNodeMb = hours*3600, gpus, node, 1024
	return job
}

func (s reservedSite) finish(id uint32) {
	s.must(&logv1.Command{Principal: &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: 1000, Name: "alice"},
		Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: []uint32{id}}}})
}

func (s reservedSite) setDrained(name string, isDrained bool) {
	request := &apiv1.UpdateNodesRequest{Names: []string{name}, Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}, Reason: "a fan"}
	if !isDrained {
		request.Change = &apiv1.UpdateNodesRequest_Resume{Resume: true}
	}
	s.must(&logv1.Command{Op: &logv1.Command_UpdateNodes{UpdateNodes: &logv1.UpdateNodes{Request: request}}})
}

// expect waits, and then compares the reservation's nodes, failed nodes and claimed nodes.
func (s reservedSite) expect(after time.Duration, want string) {
	s.t.Helper()
	time.Sleep(after)
	v := s.log.View()
	got := v.Entry("reservation/run").GetReservation().GetNodeList()
	for _, shortage := range reservations.Shortages(v, time.Now().Unix()) {
		if d := shortage.Describe(v); d.Name == "run" {
			got += strings.TrimSuffix(fmt.Sprintf(" lacks %s claims %s", d.FailedNodeList, d.ClaimedNodeList), " claims ")
		}
	}
	if got != want {
		s.t.Fatalf("the reservation is %q, want %q", got, want)
	}
}

// expectRunning compares the jobs that run in their first attempt and have never had a notice.
func (s reservedSite) expectRunning(among []uint32, want ...uint32) {
	s.t.Helper()
	got := slices.DeleteFunc(slices.Clone(among), func(id uint32) bool {
		return !s.running(id)() || s.job(id).Status.Attempt != 1 || s.log.View().Attempt(id, 1).Notice != nil
	})
	if !slices.Equal(got, want) {
		s.t.Fatalf("jobs %v run undisturbed, want %v", got, want)
	}
}

func (s reservedSite) expectTraining(id uint32, nodes ...uint32) {
	s.t.Helper()
	status := s.job(id).Status
	placed := slices.Sorted(slices.Values(flat(s.log.View().Attempt(id, status.Attempt).Placement)))
	if !s.running(id)() || !slices.Equal(placed, nodes) {
		s.t.Fatalf("the run is not training on nodes %v: %v", nodes, status)
	}
}

func (s reservedSite) alarms() string { return strings.Join(s.control.Status().Alarms, "\n") }

func TestAReservationTakesOneIdleNodeForTwoDeadOnes(t *testing.T) {
	withReservedNodes(t, 4, 5, nil, func(t *testing.T, s reservedSite) {
		run := s.train(3)
		s.nodes[3].stop()
		s.expect(30*time.Second, "n[1-4] lacks n4 claims n5") // It is marked down only after a minute.
		time.Sleep(40 * time.Second)
		s.nodes[0].stop()
		time.Sleep(2 * time.Minute)
		if alarms := s.alarms(); !strings.Contains(alarms, "run lacks 1 of 4 nodes") || !strings.Contains(alarms, "no suitable node") {
			t.Errorf("the alarms are %q", alarms)
		}
		s.expectTraining(run, 2, 3, 5)
		if ranks := flat(s.log.View().Attempt(run, 2).Placement); !slices.Equal(ranks, []uint32{5, 2, 3}) {
			t.Errorf("it did not restart in place: %v", ranks)
		}
	})
}

func TestANodeThatIsOnlySilentIsNotReplaced(t *testing.T) {
	withReservedNodes(t, 4, 5, nil, func(t *testing.T, s reservedSite) {
		configuration := proto.CloneOf(s.log.View().Configuration())
		configuration.Settings.LostAfterMs = 300_000
		s.must(&logv1.Command{Op: &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: configuration}}})
		s.nodes[3].stop()
		s.expect(4*time.Minute, "n[1-4] lacks n4 claims n5")
		s.expect(70*time.Second, "n[1-3,5]")
	})
}

func TestASpareIsKeptForTheJobThatStillRunsOnAFailedNode(t *testing.T) {
	withReservedNodes(t, 3, 3, func(r *apiv1.Reservation) { r.Spares = 1 }, func(t *testing.T, s reservedSite) {
		s.train(2)
		other := spec(1)
		other.Reservation = "run"
		id := s.submit(other)
		s.setDrained("n1", true)
		time.Sleep(30 * time.Second)
		s.expectRunning([]uint32{id})
	})
}

// A job whose restart has failed at its launch comes from the queue as a new one does.
func TestAFailedNodeUsesUpASpare(t *testing.T) {
	withReservedNodes(t, 3, 3, func(r *apiv1.Reservation) { r.Spares = 1 }, func(t *testing.T, s reservedSite) {
		s.setDrained("n1", true)
		s.expectTraining(s.train(2), 2, 3)
		s.setDrained("n1", false)
		further := spec(1)
		further.Reservation = "run"
		id := s.submit(further)
		time.Sleep(5 * time.Second)
		s.expectRunning([]uint32{id})
	})
}

func TestAReservationGetsTheNodeThatIsFreeFirst(t *testing.T) {
	for name, wait := range map[string]time.Duration{"at once": 30 * time.Second, "in place": 3 * time.Minute, "without kept nodes": 7 * time.Minute} {
		t.Run(name, func(t *testing.T) {
			withReservedNodes(t, 2, 4, nil, func(t *testing.T, s reservedSite) {
				run := s.train(2)
				short, long := s.start(lasting(4, 8, "n3")), s.start(lasting(20, 8, "n4"))
				queued := s.submit(lasting(1, 8))
				others := []uint32{short, long, queued}
				s.nodes[0].stop()
				s.expect(wait, "n[1-2] lacks n1 claims n3")
				s.expectRunning(others, short, long)
				if why := s.job(run).Status.Sentence; wait > time.Minute && !strings.Contains(why, "run has claimed 1 node") {
					t.Errorf("the run shows %q", why)
				}
				s.finish(long)
				s.expect(time.Minute, "n[2,4]")
				s.expectTraining(run, 2, 4)
				s.expectRunning(others, short)
				s.finish(short)
				time.Sleep(5 * time.Second)
				s.expectRunning(others, queued)
				if alarms := s.alarms(); strings.Contains(alarms, "reservation") {
					t.Errorf("the alarms are %q", alarms)
				}
			})
		})
	}
}

func TestAClaimEmptiesOneSharedNodeUntilTheFailedNodeReturns(t *testing.T) {
	withReservedNodes(t, 1, 3, func(r *apiv1.Reservation) { r.Lend = true }, func(t *testing.T, s reservedSite) {
		first, second := s.start(lasting(2, 4, "n2")), s.start(lasting(3, 4, "n3"))
		s.setDrained("n1", true)
		onClaimed, onOther := s.submit(lasting(1, 4, "n2")), s.submit(lasting(1, 4, "n3"))
		jobs := []uint32{first, second, onClaimed, onOther}
		s.expect(2*time.Minute, "n1 lacks n1 claims n2")
		if alarms := s.alarms(); !strings.Contains(alarms, "lacks 1 of 1 nodes (n1)") || !strings.Contains(alarms, "has claimed n2") {
			t.Errorf("the alarms are %q", alarms)
		}
		s.depose()
		s.lead()
		s.expect(2*time.Minute, "n1 lacks n1 claims n2")
		s.expectRunning(jobs, first, second, onOther)
		s.setDrained("n1", false)
		s.expect(2*time.Second, "n1")
		s.expectRunning(jobs, jobs...)
	})
}

func TestAJobOnAClaimedNodeRestartsInPlace(t *testing.T) {
	withReservedNodes(t, 1, 4, nil, func(t *testing.T, s reservedSite) {
		job := spec(2)
		job.AutomaticRecovery = true
		other := s.start(job)
		blocker := s.start(lasting(20, 8, "n4"))
		s.setDrained("n1", true)
		s.expect(2*time.Minute, "n1 lacks n1 claims n2")
		s.nodes[2].stop()
		s.expect(time.Minute, "n1 lacks n1 claims n4")
		s.setDrained("n1", false)
		s.finish(blocker)
		time.Sleep(10 * time.Second)
		s.expectTraining(other, 2, 4)
	})
}

func TestMaintenanceOfAllNodesPreventsNoReplacement(t *testing.T) {
	withReservedNodes(t, 2, 4, nil, func(t *testing.T, s reservedSite) {
		week := time.Now().Add(7 * 24 * time.Hour)
		during := func(r *apiv1.Reservation) *apiv1.ChangeReservationRequest {
			r.StartTime, r.EndTime = stamp(week), stamp(week.Add(time.Hour))
			return making(r)
		}
		s.reserve(during(&apiv1.Reservation{Name: "course", NodeList: "n3", Users: []string{"bob"}, Overlap: true}))
		s.reserve(during(&apiv1.Reservation{Name: "firmware", NodeList: "ALL", Maintenance: true}))
		s.setDrained("n1", true)
		s.expect(70*time.Second, "n[2,4]")
		s.setDrained("n2", true)
		s.expect(70*time.Second, "n[2,4] lacks n2")
	})
}

func TestAReservationThatHasNotBegunLetsShorterJobsRun(t *testing.T) {
	inFiveHours := func(r *apiv1.Reservation) { r.StartTime, r.Preempt = stamp(time.Now().Add(5*time.Hour)), true }
	withReservedNodes(t, 2, 4, inFiveHours, func(t *testing.T, s reservedSite) {
		early, late := s.start(lasting(4, 4, "n3")), s.start(lasting(9, 2, "n4"))
		s.setDrained("n1", true)
		s.expect(70*time.Second, "n[2-3]")
		s.setDrained("n2", true)
		long, short := s.submit(lasting(6, 2, "n4")), s.submit(lasting(1, 2, "n4"))
		s.expect(3*time.Minute, "n[2-3] lacks n2 claims n4")
		s.expectRunning([]uint32{early, late, long, short}, early, late, short)
	})
}

func TestNamedAndStaticNodesAreNotReplaced(t *testing.T) {
	for name, change := range map[string]func(*apiv1.Reservation){
		"named":  func(r *apiv1.Reservation) { r.NodeCount, r.NodeList = 0, "n1" },
		"static": func(r *apiv1.Reservation) { r.StaticNodes = true },
	} {
		t.Run(name, func(t *testing.T) {
			withReservedNodes(t, 1, 2, change, func(t *testing.T, s reservedSite) {
				s.setDrained("n1", true)
				s.expect(2*time.Minute, "n1 lacks n1")
				s.start(lasting(1, 8))
			})
		})
	}
}

func TestPreemptionForAReplacementNeedsTheFlagAndAPreemptibleJob(t *testing.T) {
	withReservedNodes(t, 1, 4, func(r *apiv1.Reservation) { r.Preempt = true }, func(t *testing.T, s reservedSite) {
		c := proto.CloneOf(s.log.View().Configuration())
		c.Partitions = append(c.Partitions, &apiv1.Partition{Name: "safe", Nodes: "ALL", PreemptMode: apiv1.PreemptMode_PREEMPT_MODE_OFF})
		s.must(&logv1.Command{Op: &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: c}}})
		safe := lasting(1, 1, "n2")
		safe.Partitions = []string{"safe"}
		protected, beside := s.start(safe), s.start(lasting(1, 1, "n2"))
		large, small := s.start(lasting(2, 8, "n3")), s.start(lasting(9, 4, "n4"))
		jobs := []uint32{protected, beside, large, small}
		hasNotice := func() bool { return records.NoticeOf(s.log.View().Attempt(small, 1)) != nil }

		s.setDrained("n1", true)
		s.expect(50*time.Second, "n1 lacks n1 claims n4")
		s.expectRunning(jobs, jobs...)
		if time.Sleep(30 * time.Second); !hasNotice() {
			t.Fatal("the cheapest job has no notice")
		}
		s.setDrained("n1", false)
		if time.Sleep(time.Minute); hasNotice() || !s.running(small)() {
			t.Fatal("the job is preempted although the node has returned")
		}
		s.setDrained("n1", true)
		s.expect(130*time.Second, "n4")
		s.expectRunning(jobs, protected, beside, large)
		if state := s.job(small).Status.State; state != apiv1.JobState_JOB_STATE_PENDING {
			t.Errorf("the victim is %v", state)
		}
	})
}
