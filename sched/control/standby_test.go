package control

import (
	"bytes"
	"context"
	"math/rand/v2"
	"reflect"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched"
	"github.com/muster-hpc/muster/sched/control/internal/mirror"
)

func TestAStandbyViewDecidesLikeOneLoadedAtTheElection(t *testing.T) {
	for seed := range 30 {
		synctest.Test(t, func(t *testing.T) {
			rnd := rand.New(rand.NewPCG(uint64(seed), 2))
			r := newRig(t, nil, Faults{})
			defer r.end()
			r.depose()
			s := &standby{}
			for range 30 + rnd.IntN(120) {
				random(r, rnd)
				time.Sleep(time.Duration(rnd.IntN(10)) * time.Second)
				if rnd.IntN(2) == 0 {
					s.catchUp(r.log.View())
				}
			}
			v := r.log.View()
			warm, cold := s.suspend(v), mirror.Mirror{}
			if warm.View() == nil {
				t.Fatalf("seed %d: the standby has no view", seed)
			}
			warm.Follow(v)
			cold.Follow(v)
			if got, want := warm.View().Dump(), cold.View().Dump(); got != want {
				t.Fatalf("seed %d: the standby's view\n%s\na new one\n%s", seed, got, want)
			}
			if got, want := placements(&warm, v), placements(&cold, v); !reflect.DeepEqual(got, want) {
				t.Fatalf("seed %d: the standby's view places %v, a new one %v", seed, got, want)
			}
		})
	}
}

// standbyJobs counts the pending jobs in the standby's view.
func (r *rig) standbyJobs() int {
	s := &r.control.standby
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mirror.View() == nil {
		return 0
	}
	return len(s.mirror.View().Waiting())
}

func TestANewLeaderPlansWithTheQueueThatItLoadedAsFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := contested(t, 1, apiv1.PreemptMode_PREEMPT_MODE_OFF)
		defer r.end()
		r.depose()
		r.control.standby.fromJobs = 3
		ctx, cancel := context.WithCancel(t.Context())
		var following sync.WaitGroup
		following.Go(func() { r.control.Standby(ctx) })
		defer following.Wait()
		defer cancel()
		expectStandby := func(when string, want int) {
			t.Helper()
			time.Sleep(2 * standbyEvery)
			if got := r.standbyJobs(); got != want {
				t.Fatalf("%s the standby has %d jobs, want %d", when, got, want)
			}
		}

		first, second := r.submit(training(1, 0)), r.submit(training(1, 0))
		expectStandby("with a short queue", 0)
		r.submit(training(1, 0))
		expectStandby("with a long queue", 3)

		// Only a leader that takes over this view sees the mark, and passes over the first job.
		r.control.standby.mu.Lock()
		r.control.standby.mirror.View().RemoveJob(sched.JobID(first))
		r.control.standby.mu.Unlock()
		r.lead()
		r.eventually(time.Second, "the second job runs", r.running(second))
		if r.job(first).Status.Attempt != 0 {
			t.Error("the leader loaded the queue again")
		}
		expectStandby("during the term", 0)

		r.depose()
		pending := r.log.View().JobCounts()[apiv1.JobState_JOB_STATE_PENDING]
		expectStandby("after the term", pending)
	})
}

func TestAStandbyViewDoesNotOutliveASnapshotRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		var snapshot bytes.Buffer
		if err := r.log.View().WriteSnapshot(&snapshot); err != nil {
			t.Fatal(err)
		}
		restored := fsm.New()
		if err := restored.Restore(&snapshot); err != nil {
			t.Fatal(err)
		}
		s := &standby{}
		s.catchUp(r.log.View())
		old := s.mirror.View()
		s.catchUp(restored.Publish())
		if s.mirror.View() == old {
			t.Error("the standby goes on with the view of the replaced state")
		}
		if handed := s.suspend(r.log.View()); handed.View() != nil {
			t.Error("a term gets the view of a replaced state")
		}
	})
}
