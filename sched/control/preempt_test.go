package control

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

// contested makes a cluster in which jobs make way in a mode: partitions low, mid and high; qualities of service scav, urgent and top, of which each
// preempts the one before; and peers, whose jobs preempt each other.
func contested(t *testing.T, nodes int, mode apiv1.PreemptMode) *rig {
	r := newRig(t, nil, Faults{})
	r.tidy(nodes)
	c := proto.CloneOf(r.log.View().Configuration())
	c.Partitions, c.Settings = nil, &apiv1.Settings{PreemptMode: mode, PreemptGraceS: 10}
	for i, name := range []string{"low", "mid", "high"} {
		c.Partitions = append(c.Partitions, &apiv1.Partition{Name: name, Nodes: "ALL", IsDefault: i == 0, PriorityTier: uint32(i + 1)})
	}
	r.must(&logv1.Command{Op: &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: c}}})
	r.must(&logv1.Command{Op: &logv1.Command_ChangeAccounts{ChangeAccounts: &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{Qos: []*apiv1.Qos{
		{Name: "scav"}, {Name: "urgent", Preempts: []string{"scav"}}, {Name: "top", Preempts: []string{"urgent"}}, {Name: "peers", PreemptWithin: true}}}}}})
	return r
}

// lending is a reservation of all nodes that lends them.
func lending() *apiv1.Reservation {
	return &apiv1.Reservation{Name: "a", StartTime: stamp(time.Now()), EndTime: stamp(time.Now().Add(24 * time.Hour)), NodeList: "ALL", Users: []string{"alice"}, Lend: true}
}

// contend submits a job for all CPUs of its nodes, and gives the planner a second. Its words are p(artitions), q(os), a(rray), r(eservation), N(odes), t(ime in
// minutes), n(ice), L(icences) and g(pus on each node), each followed by the value.
func (r *rig) contend(words string) uint32 {
	s := allCPUs(fsm.Unlimited)
	s.Requeue = true
	for _, word := range strings.Fields(words) {
		n, _ := strconv.Atoi(word[1:])
		switch word[0] {
		case 'p':
			s.Partitions = strings.Split(word[1:], ",")
		case 'q':
			s.Qos = word[1:]
		case 'a':
			s.Array = word[1:]
		case 'r':
			s.Reservation = word[1:]
		case 'N':
			s.Resources.NodesMin = uint32(n)
		case 'n':
			s.Nice = int32(n)
		case 't':
			s.TimeLimitS = uint32(n) * 60
		case 'L':
			s.Resources.Licenses = []*apiv1.LicenseRequest{{Name: "x", Count: uint32(n)}}
		case 'g':
			s.Resources.GpusPerNode = uint32(n)
		}
	}
	defer time.Sleep(time.Second)
	return r.submit(s)
}

// standing has for each of the first jobs whether it R(uns), is S(uspended) or P(ending), or has E(nded), and its attempts so far.
func (r *rig) standing(jobs int) string {
	var all []string
	for id := range uint32(jobs) {
		s, letter := r.job(id+1).Status, "R"
		switch {
		case suspension.Holds(s.Suspension):
			letter = "S"
		case s.State == apiv1.JobState_JOB_STATE_PENDING:
			letter = "P"
		case fsm.Ended(s.State):
			letter = "E"
		}
		all = append(all, fmt.Sprint(letter, s.Attempt))
	}
	return strings.Join(all, " ")
}

var waysToYield = []apiv1.PreemptMode{apiv1.PreemptMode_PREEMPT_MODE_REQUEUE, apiv1.PreemptMode_PREEMPT_MODE_SUSPEND}

func TestWhoHasTheNodesInTheEnd(t *testing.T) {
	for _, c := range []struct{ name, jobs, requeued, suspended string }{
		{"a victim that comes first does not take its nodes back", "N2 qscav; N2 qurgent", "P1 R1", "S1 R1"},
		{"the highest tier is tried first", "N2 plow,high; N2 pmid", "R1 P0", "R1 P0"},
		{"the tier counts before the quality", "N2 qscav phigh t10; N2 qurgent t10", "R1 P0", "R1 P0"},
		{"a borrower does not turn the owner out", "N2 ra t10; N2 phigh t10", "R1 P0", "R1 P0"},
		{"the owner turns a borrower of any tier out", "N2 phigh t10; N2 phigh t10; N2 ra t10", "P1 P0 R1", "P1 P0 R1"},
		{"tiers count within a reservation", "N2 ra t10; N2 ra phigh t10", "P1 R1", "S1 R1"},
		{"nobody waits behind one who would make way for him", "N2 qscav t5; N2 qscav t5; N2 qurgent t20", "P1 P0 R1", "S1 P0 R1"},
		{"nor leaves free nodes to him", "t5; N2 qscav t5; qurgent t20", "R1 P0 R1", "R1 P0 R1"},
		{"a higher priority preempts within a QOS", "N2 qpeers n5; N2 qpeers", "P1 R1", "S1 R1"},
		{"an equal or lower one does not", "N2 qpeers n5; N2 qpeers n5; N2 qpeers n9", "R1 P0 P0", "R1 P0 P0"},
		{"nor one in another QOS", "N2 qpeers n5; N2 qscav", "R1 P0", "R1 P0"},
		{"nor one in a QOS without WITHIN", "N2 qscav n5; N2 qscav; N2 qpeers", "R1 P0 P0", "R1 P0 P0"},
		{"who has made others make way does so himself", "N2 qscav t9; N2 qurgent t9; N2 qtop t5", "P1 P1 R1", "S1 S1 R1"},
	} {
		for i, want := range []string{c.requeued, c.suspended} {
			synctest.Test(t, func(t *testing.T) {
				r := contested(t, 2, waysToYield[i])
				defer r.end()
				if strings.Contains(c.jobs, " ra ") {
					r.reserve(making(lending()))
				}
				jobs := strings.Split(c.jobs, ";")
				for _, words := range jobs {
					r.contend(words)
					time.Sleep(20 * time.Second)
				}
				if time.Sleep(time.Minute); r.standing(len(jobs)) != want {
					t.Errorf("%s, %v: %s, want %s", c.name, waysToYield[i], r.standing(len(jobs)), want)
				}
			})
		}
	}
}

// A job that needs the nodes of one that makes way and of one that does not is promised them for the end of the second, and nobody gets in between.
func TestAPromiseCountsOnThoseWhoWillMakeWay(t *testing.T) {
	for i, want := range []string{"P1 E1 R1 P0", "S1 E1 R1 P0"} {
		synctest.Test(t, func(t *testing.T) {
			r := contested(t, 3, waysToYield[i])
			defer r.end()
			r.contend("t600")
			short := r.contend("phigh t5")
			all := allCPUs(300, "high")
			all.Resources.NodesMin = 3
			if got := r.tried(all); time.Until(got.Expected.StartTime.AsTime()).Round(time.Minute) != 5*time.Minute {
				t.Errorf("%v: %v", waysToYield[i], got)
			}
			r.submit(all)
			r.contend("phigh t300")
			if time.Sleep(2 * time.Minute); r.standing(4) != "R1 R1 P0 P0" {
				t.Errorf("%v, before: %s", waysToYield[i], r.standing(4))
			}
			r.must(&logv1.Command{Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: []uint32{short}}}})
			if time.Sleep(30 * time.Second); r.standing(4) != want {
				t.Errorf("%v: %s, want %s", waysToYield[i], r.standing(4), want)
			}
		})
	}
}

func TestWayIsMadeForTheElementsOfAnArrayAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := contested(t, 5, waysToYield[0])
		defer r.end()
		for _, words := range []string{"qscav", "qscav", "qscav", "N2 qscav", "a0-3 qurgent"} {
			r.contend(words)
		}
		if time.Sleep(12 * time.Second); r.log.View().Job(8) == nil || r.standing(8) != "R1 P1 P1 P1 R1 R1 R1 R1" {
			t.Errorf("after one grace: %s", r.standing(5))
		}
	})
}

// Whatever rights jobs have against each other: when none comes and none ends, nobody is ended any more after a while, and somebody runs.
func TestPreemptionComesToRest(t *testing.T) {
	for seed := range uint64(150) {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			oneOf := func(words ...string) string { return " " + words[rng.IntN(len(words))] }
			r := contested(t, 3, waysToYield[seed%2])
			defer r.end()
			if seed%5 < 2 {
				c := proto.CloneOf(r.log.View().Configuration())
				c.Settings.Licenses = []*apiv1.License{{Name: "x", Count: 3}}
				r.must(&logv1.Command{Op: &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: c}}})
			}
			limits := []string{"", "t60", "t600", "t3000"}
			if seed%3 == 0 {
				x := lending()
				x.Magnetic, x.Flex, x.Spares = rng.IntN(2) == 0, rng.IntN(2) == 0, rng.Uint32N(2)
				r.reserve(making(x))
				limits = append(limits, "ra t60", "ra t600")
			}
			jobs := make([]string, 6)
			for i := range jobs {
				jobs[i] = oneOf("N1", "N2", "N3") + oneOf("", "", "pmid", "phigh", "plow,high") + oneOf("", "qscav", "qurgent", "qtop") + oneOf("", "", "g1", "a0-1") + oneOf(limits...)
				if strings.Contains(jobs[i], " ra ") {
					jobs[i] = strings.Replace(jobs[i], "N3", "N2", 1) // One may be a spare.
				}
				if seed%5 < 2 {
					jobs[i] += oneOf("", "L1", "L2", "L3")
				}
				r.contend(jobs[i])
			}
			time.Sleep(200 * time.Second)
			before := r.standing(r.log.View().ActiveJobCount())
			if time.Sleep(90 * time.Second); r.standing(r.log.View().ActiveJobCount()) != before || !strings.Contains(before, "R") {
				t.Errorf("seed %d, %q: %s, then %s", seed, jobs, before, r.standing(len(jobs)))
			}
		})
	}
}

func TestAJobIsToldThatItsBudgetStopsPreemption(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := contested(t, 1, waysToYield[0])
		defer r.end()
		c := proto.CloneOf(r.log.View().Configuration())
		c.Settings.PreemptBudgetGpuHours = 1
		r.must(&logv1.Command{Op: &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: c}}})
		r.contend("g8")
		time.Sleep(10 * time.Minute)
		for words, told := range map[string]bool{"phigh": true, "plow": false} {
			question := &peerv1.AskPlanRequest_Explain{Explain: &apiv1.ExplainJobRequest{JobId: r.contend(words)}}
			if why := r.ask(&peerv1.AskPlanRequest{Question: question}).GetExplain().Sentence; strings.Contains(why, "1.0 of 1 GPU-hours") != told {
				t.Errorf("%s: %s", words, why)
			}
		}
	})
}
