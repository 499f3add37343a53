package control

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/parts/launch"
	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/shape"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	sharedLicenses = 4
	// cappedCPUs is MaxCPUsPerNode of the partition "capped".
	cappedCPUs = 24
)

// sharedCluster has nodes of 64 CPUs and 8 GPUs in the partitions "main" and "capped", and the licence x.
func sharedCluster(t *testing.T, nodes int) *rig {
	r := newRig(t, &apiv1.Settings{Licenses: []*apiv1.License{{Name: "x", Count: sharedLicenses}}}, Faults{})
	r.tidy(nodes)
	c := proto.CloneOf(r.log.View().Configuration())
	c.Partitions = append(c.Partitions, &apiv1.Partition{Name: "capped", Nodes: "ALL", MaxCpusPerNode: cappedCPUs})
	r.must(&logv1.Command{Op: &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: c}}})
	return r
}

// share submits a job of ten minutes for bob. Its words are A(lice's), U (--exclusive=user) and X (--exclusive), or c(pus), g(pus),
// m(inimum of minutes), N(odes), L(icences), t(ime in minutes), p(artition), r(eservation) and R (seconds of --signal=R:), each followed by the value.
func (r *rig) share(words string) uint32 {
	s, user, uid := spec(1), "bob", uint32(1001)
	s.TimeLimitS, s.Resources = 600, &apiv1.ResourceRequest{NodesMin: 1}
	for word := range strings.FieldsSeq(words) {
		parsed, _ := strconv.Atoi(word[1:])
		switch n, ask := uint32(parsed), s.Resources; word[0] {
		case 'A':
			user, uid = "alice", 1000
		case 'U':
			ask.ExclusiveUser = true
		case 'X':
			ask.Exclusive = true
		case 'c':
			ask.CpusPerTask = n
		case 'g':
			ask.GpusPerNode = n
		case 'N':
			ask.NodesMin = n
		case 'L':
			ask.Licenses = []*apiv1.LicenseRequest{{Name: "x", Count: n}}
		case 't':
			s.TimeLimitS = n * 60
		case 'm':
			s.TimeMinS = n * 60
		case 'p':
			s.Partitions = []string{word[1:]}
		case 'r':
			s.Reservation = word[1:]
		case 'R':
			s.WarnSignal = &apiv1.WarnSignal{Signal: 10, LeadS: n, OverlapsReservations: true}
		}
	}
	defer time.Sleep(time.Second)
	return r.submitAs(user, uid, s)
}

// reserveForAlice makes a reservation of a day, named "a" unless it has a name.
func (r *rig) reserveForAlice(x *apiv1.Reservation, after time.Duration) {
	x = proto.CloneOf(x)
	if x.Name == "" {
		x.Name = "a"
	}
	x.Users, x.StartTime, x.EndTime = []string{"alice"}, stamp(time.Now().Add(after)), stamp(time.Now().Add(24*time.Hour))
	nodes, refusal := reservations.ChooseNodes(r.log.View(), x)
	if refusal != nil {
		r.t.Fatal(refusal)
	}
	r.reserve(making(x), nodes...)
}

func (r *rig) refusals() []string {
	r.log.mu.Lock()
	defer r.log.mu.Unlock()
	return slices.Clone(r.log.refused)
}

func TestWhoGetsWhichPartOfANode(t *testing.T) {
	cores, gpus := &apiv1.Reservation{Cores: []uint32{16}}, &apiv1.Reservation{Gpus: 2}
	licenses := &apiv1.Reservation{Licenses: []string{"x:3"}, AnyNodes: true}
	delay := &apiv1.Reservation{NodeList: "n1", MaxStartDelayS: 60}
	for _, c := range []struct {
		name        string
		reservation *apiv1.Reservation
		after       time.Duration
		jobs, want  string
	}{
		{"others get the rest of the cores", cores, 0, "c48; c1; A ra c16", "R1 P0 R1"},
		{"its jobs get no more than its cores", cores, 0, "A ra c16; A ra c1; c48", "R1 P0 R1"},
		{"nobody gets the whole node", cores, 0, "X", "P0"},
		{"a job that ends before it gets all", cores, time.Hour, "c64 t61; c64 t59", "P0 R1"},
		{"GPUs bring their cores", gpus, 0, "c49; g7; c48 g6; A ra c16 g2", "P0 P0 R1 R1"},
		{"its jobs get no more than its GPUs", gpus, 0, "A ra g2; A ra g1", "R1 P0"},
		{"others get the rest of the licences", licenses, 0, "L1; L1; A ra L3", "R1 P0 R1"},
		{"licences are free until it begins", licenses, time.Hour, "L4 t61; L4 t59", "P0 R1"},
		{"only jobs that leave in time borrow", delay, 0, "c1; c1 R61; c1 R60", "P0 P0 R1"},
		{"a borrower leaves for its jobs", delay, 0, "c64 R60; A ra c64", "P1 R1"},
		{"also for one that takes what time is left", delay, 0, "c64 R60; A ra c64 t1440 m1", "P1 R1"},
		{"which later jobs do not pass", cores, 0, "A ra c8; A ra c16 t1440 m1; A ra c8 t60; A ra c8 t5", "R1 P0 P0 R1"},
		{"an exclusive user keeps others out", nil, 0, "U; A; A U; U t5", "R1 P0 P0 R1"},
		{"and does not join them", nil, 0, "A; U", "R1 P0"},
		{"a partition has only some CPUs", nil, 0, "pcapped c20; pcapped c5; c40; pcapped c4", "R1 P0 R1 R1"},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := sharedCluster(t, 1)
			defer r.end()
			if c.reservation != nil {
				r.reserveForAlice(c.reservation, c.after)
			}
			jobs := strings.Split(c.jobs, ";")
			for _, words := range jobs {
				r.share(words)
			}
			if time.Sleep(70 * time.Second); r.standing(len(jobs)) != c.want || len(r.refusals()) > 0 {
				t.Errorf("%s: %s, want %s; refused: %v", c.name, r.standing(len(jobs)), c.want, r.refusals())
			}
		})
	}
}

func TestABorrowerHasTheLeadOfItsSignalToLeave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := sharedCluster(t, 1)
		defer r.end()
		r.reserveForAlice(&apiv1.Reservation{NodeList: "n1", MaxStartDelayS: 300}, 0)
		r.share("c64 R200")
		if waited := r.eventually(5*time.Minute, "started", r.running(r.share("A ra c64"))); waited.Round(10*time.Second) != 200*time.Second {
			t.Errorf("the reservation's job waited %v", waited)
		}
	})
}

func TestAJobTooLongForAFloatingReservationIsPromisedNoStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := sharedCluster(t, 1)
		defer r.end()
		r.reserveForAlice(&apiv1.Reservation{NodeList: "n1", FloatS: 3600}, time.Hour)
		long := r.share("c64 t120")
		r.eventually(time.Minute, "started", r.running(r.share("c64 t59")))
		r.eventually(time.Minute, "explained", func() bool { return strings.Contains(r.job(long).Status.Sentence, "shorter time limit") })
	})
}

func TestReservedGPUsMoveFromAFailedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := sharedCluster(t, 3)
		defer r.end()
		r.reserveForAlice(&apiv1.Reservation{Gpus: 12}, 0)
		drain := &apiv1.UpdateNodesRequest{Names: []string{"n1"}, Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}, Reason: "a fan"}
		r.must(&logv1.Command{Op: &logv1.Command_UpdateNodes{UpdateNodes: &logv1.UpdateNodes{Request: drain}}})
		r.eventually(5*time.Minute, "replaced", func() bool { return reservations.BookOf(r.log.View()).Named("a").NodeList == "n[2-3]" })
		r.eventually(time.Second, "started", r.running(r.share("A ra N2 g6")))
	})
}

func TestAJobThatMaintenanceDisplacesGetsASpareOfItsReservation(t *testing.T) {
	for _, isLent := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := sharedCluster(t, 3)
			defer r.end()
			r.reserveForAlice(&apiv1.Reservation{NodeList: "ALL", Spares: 1, Lend: true}, 0)
			id := r.share("A ra N2 c64 t600")
			if isLent {
				r.share("c64 t600")
			}
			at := time.Now().Add(5 * time.Minute)
			r.reserve(making(&apiv1.Reservation{Name: "fan", StartTime: stamp(at), EndTime: stamp(at.Add(time.Hour)), NodeList: "n1", Maintenance: true, Overlap: true}))
			r.eventually(7*time.Minute, "restarted", func() bool { return r.job(id).Status.Attempt == 2 && r.running(id)() })
			if nodes := r.job(id).Status.NodeList; nodes != "n[2-3]" {
				t.Errorf("lent %v: it runs on %s", isLent, nodes)
			}
		})
	}
}

func TestReplicaGroupsTakeBackLentSpares(t *testing.T) {
	for _, limitS := range []uint32{3600, fsm.Unlimited} {
		synctest.Test(t, func(t *testing.T) {
			r := sharedCluster(t, 6)
			defer r.end()
			r.reserveForAlice(&apiv1.Reservation{NodeList: "ALL", Spares: 3, Lend: true}, 0)
			s := spec(3)
			s.Resources = &apiv1.ResourceRequest{NodesMin: 3, CpusPerTask: 64}
			s.Reservation, s.TimeLimitS, s.TimeMinS = "a", limitS, 60
			s.Requeue, s.AutomaticRecovery, s.Recovery = true, true, &apiv1.RecoveryPolicy{GroupSize: 1}
			id := r.submitAs("alice", 1000, s)
			r.eventually(time.Minute, "started", r.running(id))
			for range 3 {
				r.share("c64 t600")
			}
			for _, node := range []string{"n2", "n3"} {
				down := &apiv1.UpdateNodesRequest{Names: []string{node}, Change: &apiv1.UpdateNodesRequest_Down{Down: true}, Reason: "a fan"}
				r.must(&logv1.Command{Op: &logv1.Command_UpdateNodes{UpdateNodes: &logv1.UpdateNodes{Request: down}}})
				time.Sleep(time.Second)
			}
			// Two grace periods in a row would take 10 s.
			r.eventually(6*time.Second, "replaced", func() bool { return r.job(id).Status.Replacements == 2 && !launch.Waits(r.log.View(), id) })
			if time.Sleep(time.Minute); r.standing(4) != "R1 R1 P1 P1" || len(r.refusals()) > 0 {
				t.Errorf("limit %d: %s; refused: %v", limitS, r.standing(4), r.refusals())
			}
		})
	}
}

// findOverreach names a rule of sharing that the running jobs break, when reservation a has shares of nodes and b two licences.
func findOverreach(v *fsm.View, areInForce bool) string {
	a, licensesOutside := reservations.BookOf(v).Named("a"), uint32(0)
	for attempt := range v.LiveAttempts() {
		for _, l := range v.Job(attempt.JobId).Spec.Resources.Licenses {
			if attempt.Reservation != "b" {
				licensesOutside += l.Count
			}
		}
	}
	if areInForce && licensesOutside > sharedLicenses-2 {
		return fmt.Sprint(licensesOutside, " licences outside the reservation")
	}
	for n := range v.Nodes() {
		type held struct{ cpus, gpus uint32 }
		byOwn, capped, users := map[bool]held{}, uint32(0), map[string]bool{}
		for attempt := range v.NodeAttempts(n.Number) {
			job, isOwn := v.Job(attempt.JobId), attempt.Reservation == "a"
			g := attempt.Placement.Groups[slices.IndexFunc(attempt.Placement.Groups, func(g *apiv1.NodeGroup) bool { return slices.Contains(g.Nodes, n.Number) })]
			cpus := uint32(shape.Count(g.CpuMask))
			byOwn[isOwn] = held{byOwn[isOwn].cpus + cpus, byOwn[isOwn].gpus + uint32(shape.Count(g.GpuMask))}
			if job.Status.Partition == "capped" {
				capped += cpus
			}
			users[map[bool]string{true: job.Owner.User}[job.Spec.Resources.ExclusiveUser]] = true
		}
		share := &apiv1.ReservedShare{}
		if i := slices.Index(a.Nodes, n.Number); i >= 0 && areInForce {
			share = a.Shares[i]
		}
		own, others := byOwn[true], byOwn[false]
		if len(users) > 1 || capped > cappedCPUs || own.cpus > share.Cpus || own.gpus > share.Gpus || others.cpus > 64-share.Cpus || others.gpus > 8-share.Gpus {
			return fmt.Sprintf("node %d: share %v, own %v, others %v, capped %d, exclusive users %v", n.Number, share, own, others, capped, users)
		}
	}
	return ""
}

// The planner proposes nothing that Apply refuses, no rule is ever broken, and every job runs.
func TestRandomJobsShareNodesByTheRules(t *testing.T) {
	const jobs, minutesToStart = 16, 4
	for seed := range uint64(40) {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			oneOf := func(words ...string) string { return " " + words[rng.IntN(len(words))] }
			r := sharedCluster(t, 3)
			defer r.end()
			start := time.Now().Add(minutesToStart * time.Minute)
			r.reserveForAlice(&apiv1.Reservation{NodeCount: 2, Gpus: 6}, time.Until(start))
			r.reserveForAlice(&apiv1.Reservation{Name: "b", Licenses: []string{"x:2"}, AnyNodes: true}, time.Until(start))
			for range jobs {
				r.share(oneOf("A ra c8 g1", "A ra c20 g3", "A rb c8 L2", "c40 g5", "c24 g2 N2", "A c8 g1", "c16 pcapped", "X") +
					oneOf("", "", "", "U") + oneOf("", "", "L1", "L2") + oneOf("t2", "t3", "t10"))
			}
			for range 2 * 10 * jobs {
				v := r.log.View()
				if problem := findOverreach(v, time.Now().After(start)); problem != "" {
					t.Fatalf("seed %d: %s", seed, problem)
				}
				for a := range v.LiveAttempts() {
					if time.Since(a.PlaceTime.AsTime()) >= time.Duration(a.TimeLimitS-45)*time.Second || rng.IntN(8) == 0 {
						r.must(&logv1.Command{Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: []uint32{a.JobId}}}})
					}
				}
				if time.Sleep(30 * time.Second); r.log.View().ActiveJobCount() == 0 {
					break
				}
			}
			if standing := r.standing(jobs); standing != strings.TrimSpace(strings.Repeat("E1 ", jobs)) || len(r.refusals()) > 0 {
				t.Errorf("seed %d: %s; refused: %v", seed, standing, r.refusals())
			}
		})
	}
}
