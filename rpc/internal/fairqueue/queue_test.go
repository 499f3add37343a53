package fairqueue

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// The tests run in virtual time.
const (
	turnCost = 10 * time.Millisecond
	share    = 0.1
)

type rig struct {
	*Queue
	t         *testing.T
	otherWork atomic.Bool
	working   atomic.Int32
	pollers   sync.WaitGroup
	ctx       context.Context
}

func runRig(t *testing.T, test func(*rig)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		r := &rig{t: t, ctx: ctx}
		r.otherWork.Store(true)
		r.Queue = New(Config{Slots: 1, Cores: share, HasOtherWork: r.otherWork.Load})
		test(r)
		cancel()
		r.pollers.Wait()
		if len(r.waiting) != 0 || r.Queue.working != 0 {
			t.Errorf("%d requests wait and %d work after all have left", len(r.waiting), r.Queue.working)
		}
	})
}

func (r *rig) takeTurn(uid uint32, cost time.Duration) bool {
	release, err := r.Acquire(r.ctx, uid)
	if err != nil {
		return false
	}
	if r.working.Add(1) > 1 {
		r.t.Error("two requests work in one slot")
	}
	time.Sleep(cost)
	r.working.Add(-1)
	release(cost)
	return r.ctx.Err() == nil
}

// poll starts callers of one user that ask without a pause, and returns the CPU time that they have had.
func (r *rig) poll(uid uint32, callers int, cost time.Duration) *atomic.Int64 {
	used := new(atomic.Int64)
	for range callers {
		r.pollers.Go(func() {
			for r.takeTurn(uid, cost) {
				used.Add(int64(cost))
			}
		})
	}
	return used
}

// coresOver returns the CPU time per second that each counter gains in a minute, after the start has passed.
func coresOver(counters ...*atomic.Int64) []float64 {
	time.Sleep(10 * time.Second)
	for _, used := range counters {
		used.Store(0)
	}
	time.Sleep(time.Minute)
	var cores []float64
	for _, used := range counters {
		cores = append(cores, float64(used.Load())/float64(time.Minute))
	}
	return cores
}

func (r *rig) wantNear(what string, got, want float64) {
	r.t.Helper()
	if got < want*0.9 || got > want*1.1 {
		r.t.Errorf("%s: %.3f cores, want %.3f", what, got, want)
	}
}

func TestACrowdIsPacedOnlyWhileOtherWorkCompetes(t *testing.T) {
	runRig(t, func(r *rig) {
		used := r.poll(1, 200, turnCost)
		r.wantNear("with other work", coresOver(used)[0], share)
		r.otherWork.Store(false)
		r.wantNear("without other work", coresOver(used)[0], 1)
	})
}

func TestUsersGetEqualSharesWhateverTheirNumberOfRequestsAndTheirCost(t *testing.T) {
	runRig(t, func(r *rig) {
		for _, cores := range coresOver(r.poll(1, 200, turnCost), r.poll(2, 2, turnCost), r.poll(3, 10, 5*turnCost)) {
			r.wantNear("one of three users", cores, share/3)
		}
	})
}

func TestALoneUserIsNeverPaced(t *testing.T) {
	runRig(t, func(r *rig) {
		r.wantNear("one caller", coresOver(r.poll(1, 1, turnCost))[0], 1)
	})
}

func TestANewcomerGoesAheadOfManyPollingUsers(t *testing.T) {
	runRig(t, func(r *rig) {
		var counters []*atomic.Int64
		for uid := range uint32(200) {
			counters = append(counters, r.poll(uid, 1, turnCost))
		}
		total := 0.0
		for _, cores := range coresOver(counters...) {
			total += cores
		}
		r.wantNear("all pollers", total, share)

		const pages = 10
		begin := time.Now()
		for range pages {
			r.takeTurn(1000, turnCost)
		}
		if took := time.Since(begin); took > (pages+1)*turnCost {
			r.t.Errorf("%d turns of %v took %v", pages, turnCost, took)
		}
	})
}
