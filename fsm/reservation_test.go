package fsm

import (
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/reservations"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/state"
)

const hourMs = 3_600_000

// reservation makes one for some users, in hours from now.
func (r *rig) reservation(name string, from, to int64, nodes string, users ...string) *apiv1.Reservation {
	return &apiv1.Reservation{
		Name: name, StartTime: &timestamppb.Timestamp{Seconds: (r.ms + from*hourMs) / 1000}, EndTime: &timestamppb.Timestamp{Seconds: (r.ms + to*hourMs) / 1000},
		NodeList: nodes, Users: users,
	}
}

func creating(r *apiv1.Reservation) *logv1.ChangeReservation {
	return &logv1.ChangeReservation{Request: &apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Create{Create: r}}}
}

func changing(r *apiv1.Reservation) *logv1.ChangeReservation {
	return &logv1.ChangeReservation{Request: &apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Update{Update: r}}}
}

func reservedRig(t testing.TB, nodes int, options ...Option) *rig {
	r := newRig(t, options...)
	r.boot()
	for i := range nodes {
		r.join(fmt.Sprintf("n%d", i+1), 8, 4)
	}
	return r
}

// timed is a job with a time limit in hours.
func timed(hours uint32, reservation string) *apiv1.JobSpec {
	spec := runSpec()
	spec.TimeLimitS, spec.Reservation = hours*3600, reservation
	return spec
}

// put places a job, in a reservation or in none, and returns the refusal.
func (r *rig) put(job uint32, in string, nodes ...uint32) *apiv1.ErrorDetail {
	return r.do(member, &logv1.Place{JobId: job, Attempt: r.m.s.Job(job).Status.Attempt + 1, PlacementNumber: 1, Placement: r.placement(1, 1, nodes...),
		Partition: "main", Reservation: in}).Refusal
}

func reasonOf(d *apiv1.ErrorDetail) string { return d.GetReason() }

func TestReservedNodesAreForThoseWhoMay(t *testing.T) {
	r := reservedRig(t, 3)
	r.must(root, creating(r.reservation("course", 2, 6, "n[1-2]", "alice")))
	short, long := r.submit(bob, timed(1, "")), r.submit(bob, timed(4, ""))
	if d := r.put(long, "", 1); reasonOf(d) != "NODE_RESERVED" || !strings.Contains(d.Sentence, "course") {
		t.Errorf("a job that would still run at the begin: %v", d)
	}
	if d := r.put(long, "", 3); d != nil {
		t.Errorf("a node that is not reserved: %v", d)
	}
	if d := r.put(short, "", 1); d != nil {
		t.Errorf("a job that ends before: %v", d)
	}
	own := r.submit(alice, timed(3, "course"))
	if d := r.put(own, "course", 2); reasonOf(d) != "RESERVATION_TIME" {
		t.Errorf("before its time: %v", d)
	}
	r.ms += 2 * hourMs
	if d := r.put(own, "", 2); reasonOf(d) != "RESERVATION_MISSING" {
		t.Errorf("a job outside of the reservation that it asked for: %v", d)
	}
	if d := r.put(own, "course", 3); reasonOf(d) != "NODE_NOT_IN_RESERVATION" {
		t.Errorf("on another node: %v", d)
	}
	if d := r.put(own, "course", 2); d != nil {
		t.Errorf("in its time: %v", d)
	}
	if a := r.m.s.Attempt(own, 1); a.Reservation != "course" {
		t.Errorf("the attempt is in reservation %q", a.Reservation)
	}
	refused := r.must(bob, &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{timed(1, "course")}}).Submitted[0].Refusal
	if reasonOf(refused) != "RESERVATION_FOREIGN" || !strings.Contains(refused.Sentence, "users alice") {
		t.Errorf("somebody else's job: %v", refused)
	}
	extended := r.do(root, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{own}, Change: &apiv1.UpdateJobRequest_TimeLimitS{TimeLimitS: 5 * 3600}}})
	if len(extended.Refusals) != 1 || extended.Refusals[0].Reason != "RESERVATION_TIME" {
		t.Errorf("a job that is to run for longer than its reservation: %v", extended)
	}
	r.check()
}

func TestReservationsThatCannotBeHonouredAreRefusedWithNumbers(t *testing.T) {
	r := reservedRig(t, 4)
	job := r.submit(bob, timed(5, ""))
	r.start(job, r.placement(1, 1, 1, 2))
	r.must(root, creating(r.reservation("course", 2, 6, "n3", "alice")))
	late := r.reservation("big", 3, 9, "n[1-4]", "alice")
	d := r.do(root, creating(late)).Refusal
	for _, part := range []string{"4 nodes", "1 are reserved by course", "2 are in use beyond that by job " + fmt.Sprint(job), "until "} {
		if !strings.Contains(d.GetSentence(), part) {
			t.Errorf("the refusal does not say %q: %v", part, d)
		}
	}
	late.Overlap, late.IgnoreJobs = true, true
	r.must(root, creating(late))
	r.must(root, creating(&apiv1.Reservation{Name: "fans", StartTime: late.StartTime, EndTime: late.EndTime, NodeList: "ALL", Maintenance: true}))
	if d := r.do(alice, creating(r.reservation("mine", 20, 21, "n1", "alice"))).Refusal; reasonOf(d) != "PERMISSION_DENIED" {
		t.Errorf("a user reserved nodes: %v", d)
	}
	choose := r.reservation("some", 7, 8, "", "alice")
	choose.NodeCount = 3
	if _, d := reservations.ChooseNodes(r.check(), choose); reasonOf(d) != "RESERVATION_IMPOSSIBLE" || !strings.Contains(d.Sentence, "0 of 4 can be had") {
		t.Errorf("nodes were chosen where none is free: %v", d)
	}
	choose = r.reservation("some", 10, 12, "", "alice")
	choose.NodeCount = 3
	nodes, d := reservations.ChooseNodes(r.check(), choose)
	if d != nil || !slices.Equal(nodes, []uint32{1, 3, 4}) && !slices.Equal(nodes, []uint32{3, 4, 1}) {
		t.Errorf("chosen: %v %v", nodes, d)
	}
	op := creating(choose)
	op.Nodes = nodes
	r.must(root, op)
	if got := r.m.s.Entry(state.EntryReservation.Key("some")).GetReservation().NodeList; got != "n[1,3-4]" {
		t.Errorf("its nodes are %s", got)
	}
}

func TestReservationsEndAndComeAgain(t *testing.T) {
	r := reservedRig(t, 2)
	r.must(root, creating(r.reservation("once", 1, 2, "n1", "alice")))
	daily := r.reservation("daily", 1, 3, "n2", "alice")
	daily.Recurrence = apiv1.Recurrence_RECURRENCE_DAILY
	r.must(root, creating(daily))
	r.ms += 26 * hourMs
	r.must(member, &logv1.Tick{})
	if r.m.s.Entry("reservation/once") != nil {
		t.Error("a reservation that is over is still there")
	}
	next := r.m.s.Entry("reservation/daily").GetReservation()
	if got := next.GetStartTime().GetSeconds() - daily.StartTime.Seconds; got != 86_400 {
		t.Errorf("the next time is %d s later", got)
	}
	r.must(root, &logv1.ChangeReservation{Request: &apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Skip{Skip: "daily"}}})
	if d := r.put(r.submit(bob, timed(20, "")), "", 2); d != nil {
		t.Errorf("a time that was left out keeps others away: %v", d)
	}
	r.check()
}

// entitled is the slow twin: hour by hour, whether a job may be on a node from now until its limit.
func entitled(all []*apiv1.Reservation, node uint32, in string, now int64, hours uint32) bool {
	for h := range int64(hours) {
		moment := reserve.Span{Begin: now + h*3600, End: now + h*3600 + 1}
		mine := false
		for _, r := range all {
			mine = mine || r.Name == in && slices.Contains(r.Nodes, node)
		}
		for _, r := range all {
			if slices.Contains(r.Nodes, node) && r.Name != in && reserve.Meets(r, moment) && (r.Maintenance || !mine && !r.Lend) {
				return false
			}
		}
	}
	return true
}

// walkReservations makes, changes and removes reservations at random, and places jobs of all lengths; it returns what was placed against a reservation,
// or refused without one.
func walkReservations(t *testing.T, seed int64, faults Faults) string {
	r := reservedRig(t, 4, WithFaults(faults))
	rng := rand.New(rand.NewSource(seed))
	names := []string{"a", "b", "c"}
	for range 150 {
		r.ms += int64(rng.Intn(3)) * hourMs
		r.must(member, &logv1.Tick{})
		switch rng.Intn(4) {
		case 0:
			from := int64(rng.Intn(30))
			x := r.reservation(names[rng.Intn(3)], from, from+1+int64(rng.Intn(20)), fmt.Sprintf("n[%d-4]", 1+rng.Intn(4)), "alice")
			x.Overlap, x.IgnoreJobs, x.Lend, x.Flex = rng.Intn(3) == 0, rng.Intn(2) == 0, rng.Intn(5) == 0, rng.Intn(3) == 0
			if rng.Intn(3) == 0 {
				x.Recurrence = apiv1.Recurrence_RECURRENCE_DAILY
			}
			if rng.Intn(5) == 0 {
				x.Maintenance, x.Users, x.Lend, x.Flex = true, nil, false, false
			}
			if r.do(root, creating(x)).Refusal != nil {
				r.do(root, changing(x))
			}
		case 1:
			r.do(root, &logv1.ChangeReservation{Request: &apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Remove{Remove: names[rng.Intn(3)]}}})
		default:
			var all []*apiv1.Reservation
			for e := range r.m.s.Entries(state.EntryReservation) {
				all = append(all, e.GetReservation())
			}
			hours, node, in := uint32(1+rng.Intn(24)), uint32(1+rng.Intn(4)), ""
			if i := rng.Intn(len(names) * 2); i < len(all) && !all[i].Maintenance {
				in = all[i].Name
			}
			job := r.submit(alice, timed(hours, in))
			d := r.put(job, in, node)
			may := entitled(all, node, in, r.ms/1000, hours)
			if d == nil != may && (d == nil || d.Reason == "NODE_RESERVED") {
				return fmt.Sprintf("job of %d h in %q on node %d: %v, the twin says %v of %v", hours, in, node, d, may, all)
			}
			if d == nil {
				r.must(root, &logv1.CancelJobs{JobIds: []uint32{job}})
				r.report(node, job, r.m.s.Attempt(job, 1).Fence, &logv1.AttemptReaped{})
			}
		}
		r.check()
	}
	return ""
}

func TestNobodyElseIsOnReservedNodes(t *testing.T) {
	for seed := range int64(12) {
		if wrong := walkReservations(t, seed, Faults{}); wrong != "" {
			t.Fatalf("seed %d: %s", seed, wrong)
		}
	}
}

// A job whose limit is as long as its reservation begins again there after a failure, and ends with the reservation.
func TestAJobFindsItsWayBackIntoItsReservation(t *testing.T) {
	r := reservedRig(t, 2)
	r.must(root, creating(r.reservation("run", 0, 20, "ALL", "alice")))
	spec := timed(20, "run")
	spec.Requeue = true
	job, other := r.submit(alice, spec), r.submit(alice, timed(20, "run"))
	if d := r.put(job, "run", 1); d != nil {
		t.Fatal(d)
	}
	r.ms += 5 * hourMs
	if d := r.put(other, "run", 2); reasonOf(d) != "RESERVATION_TIME" {
		t.Errorf("one that never ran there: %v", d)
	}
	fence := r.m.s.Attempt(job, 1).Fence
	r.must(member, &logv1.StartAttempt{JobId: job, Fence: fence, Prepared: prepared(r.m.s.Attempt(job, 1).Placement)})
	r.must(member, &logv1.EndAttempt{JobId: job, Fence: fence, Failure: classRequeued, Sentence: "again"})
	r.report(1, job, fence, &logv1.AttemptReaped{})
	if d := r.put(job, "run", 1); d != nil {
		t.Fatal(d)
	}
	if got := r.m.s.Attempt(job, 2).TimeLimitS; got != 15*3600 {
		t.Errorf("it has %d s", got)
	}
	r.check()
}
