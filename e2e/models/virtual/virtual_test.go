package virtual

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hpc/muster/fsm/recovery"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// days is how many days a normal run has. Each takes about 5 s of a processor.
const days = 12

var dusk = flag.Duration("day", day, "for how long things go wrong in each seed")

// seeds returns the seeds to run: those that were asked for, a campaign, or a few.
func seeds(t *testing.T, few, campaign uint64) (first, n uint64) {
	t.Helper()
	if text := os.Getenv("MUSTER_SEED"); text != "" {
		from, to, _ := strings.Cut(text, "-")
		seed, err := strconv.ParseUint(from, 10, 64)
		last, errLast := strconv.ParseUint(cmp.Or(to, from), 10, 64)
		if err != nil || errLast != nil || last < seed {
			t.Fatalf("MUSTER_SEED is %q; it is a number, or FIRST-LAST", text)
		}
		return seed, last - seed + 1
	}
	if os.Getenv("MUSTER_CAMPAIGN") != "" {
		return 1, campaign
	}
	if testing.Short() {
		return 1, few / 4
	}
	return 1, few
}

// TestMain lets garbage pile up: a day makes much of it and keeps little, and a quarter of its time went into collecting.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	os.Exit(m.Run())
}

func TestADayKeepsItsPromisesWhateverFails(t *testing.T) {
	first, n := seeds(t, days, 2000)
	var next atomic.Uint64
	next.Store(first)
	var mu sync.Mutex
	var total facts
	var wg sync.WaitGroup
	began := time.Now()
	for range min(n, uint64(runtime.GOMAXPROCS(0))) {
		wg.Go(func() {
			for {
				seed := next.Add(1) - 1
				if seed >= first+n || t.Failed() {
					return
				}
				s := newSim(seed, bugs{})
				s.verbose, s.dusk = n == 1, *dusk
				err := s.run()
				mu.Lock()
				if err != nil {
					t.Errorf("seed %d, after %v: %v\nreplay: MUSTER_SEED=%d go test -run Day ./e2e/models/virtual -day %v", seed, s.now, err, seed, *dusk)
				}
				total.starts, total.acks, total.faults = total.starts+s.starts, total.acks+s.acks, total.faults+s.faults
				total.recovered.add(s.recovered)
				mu.Unlock()
				if n == 1 {
					fmt.Printf("hash %016x, %d events, %d entries, %d processes, %d acknowledgements, %d faults\n", s.hash, s.count, s.canonAt, s.starts, s.acks, s.faults)
					fmt.Printf("%+v\n", s.recovered)
				}
			}
		})
	}
	wg.Wait()
	t.Logf("%d seeds in %v: %d processes, %d acknowledgements, %d faults, %+v", n, time.Since(began), total.starts, total.acks, total.faults, total.recovered)
	if days := int(time.Duration(n) * *dusk / day); total.starts < 200*days || total.acks < 150*days || total.faults < 200*days || n > 3 && !total.recovered.enough() {
		t.Error("that is too little to mean anything")
	}
}

// TestNothingIsLostWhenTwoNodesInFiveVanishAndReturn has no other faults: whatever ends, ends because of that.
func TestNothingIsLostWhenTwoNodesInFiveVanishAndReturn(t *testing.T) {
	for seed := uint64(1); seed <= 3; seed++ {
		s := newSim(seed, bugs{})
		s.faulty, s.dusk = false, 12*time.Hour
		s.prepareTimeoutMs = 2 * leaseMs // As by default, the leader notices the silence before a step times out.
		for i, u := range s.users {
			s.after(2*time.Hour, func() {
				u.send(&logv1.SubmitJobs{Specs: []*apiv1.JobSpec{{
					Name: fmt.Sprint("long-", i), Kind: apiv1.JobKind_JOB_KIND_RUN, Args: []string{"train"}, WorkDir: "/home", Requeue: true, AutomaticRecovery: true,
					Resources:  &apiv1.ResourceRequest{NodesMin: 8, GpusPerNode: 1},
					Checkpoint: &apiv1.CheckpointOptions{Directories: []string{"/scratch"}},
				}}}, &plan{duration: 9 * time.Hour})
			})
		}
		running := 0
		for _, at := range []time.Duration{3 * time.Hour, 8 * time.Hour} {
			s.after(at, func() {
				for a := range s.canon.LiveAttempts() {
					if a.State == apiv1.AttemptState_ATTEMPT_STATE_RUNNING && s.canon.Job(a.JobId).Spec.AutomaticRecovery {
						running++
					}
				}
				s.vanish(time.Minute)
			})
		}
		if err := s.run(); err != nil {
			t.Fatalf("seed %d, after %v: %v", seed, s.now, err)
		}
		for number, lost := range s.everLost {
			t.Errorf("seed %d: node %d was declared lost (%t)", seed, number, lost)
		}
		for id, j := range s.last {
			var expected uint32
			if slices.Contains(s.hungWhileVanished, id) {
				expected = 1
			}
			if n := recovery.Restarts(j.Status, apiv1.FailureClass_FAILURE_CLASS_HARDWARE); n > expected || j.Status.State == apiv1.JobState_JOB_STATE_NODE_FAIL {
				t.Errorf("seed %d: job %d is %s, and began again %d times because of hardware: %s", seed, id, j.Status.State, n, j.Status.Sentence)
			}
		}
		if running <= len(s.users) {
			t.Errorf("seed %d: only %d jobs ran that stop themselves without a lease", seed, running)
		}
	}
}

func TestTheSameSeedGivesTheSameTrace(t *testing.T) {
	run := func(seed uint64) *sim {
		s := newSim(seed, bugs{})
		s.dusk = 4 * time.Hour
		if err := s.run(); err != nil {
			t.Fatal(err)
		}
		return s
	}
	a, b, c := run(7), run(7), run(8)
	if a.hash != b.hash || a.count != b.count {
		t.Errorf("seed 7 gave traces %016x (%d events) and %016x (%d events)", a.hash, a.count, b.hash, b.count)
	}
	if c.hash == a.hash {
		t.Error("seeds 7 and 8 give the same trace")
	}
}

// TestAnUnknownCommandStopsThoseWhoDoNotKnowIt is what must happen without the planted bug: who does not know a command stops, and
// nobody goes on with another state.
func TestAnUnknownCommandStopsThoseWhoDoNotKnowIt(t *testing.T) {
	s := newSim(1, bugs{unknownAt: 300})
	err := s.run()
	if err == nil || !strings.Contains(err.Error(), "stopped") || !strings.Contains(err.Error(), "does not know") {
		t.Errorf("the day ended with %v", err)
	}
}

// TestAHastyLeaderIsRefused shows that the state machine needs no careful leader: the same decisions as in the planted bug StartUnaccounted,
// and nothing happens.
func TestAHastyLeaderIsRefused(t *testing.T) {
	s := newSim(1, bugs{hasty: true})
	s.dusk = 4 * time.Hour
	if err := s.run(); err != nil {
		t.Errorf("after %v: %v", s.now, err)
	}
}
