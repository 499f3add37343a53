package liveness

import (
	"testing"
	"time"

	"github.com/muster-hpc/muster/fsm"
)

// rigAfterSlowElection has a job on node 1, and a leader whose election took 4 s.
func rigAfterSlowElection(t *testing.T, nodes int) (*rig, uint32) {
	r := newRig(t, nodes)
	r.pass(5 * time.Second)
	job := r.startJob(1)
	r.now = r.now.Add(3 * time.Second)
	r.changeLeader()
	r.step()
	return r, job
}

func TestANodeIsNeverFencedWithinItsStretchedLease(t *testing.T) {
	for _, c := range []struct {
		nodes                   int
		cutAfter, lease, fenced time.Duration
	}{
		{256, 0, 10 * time.Second, 17 * time.Second},
		{257, 0, 30 * time.Second, 40 * time.Second},
		{257, 299 * time.Second, 30 * time.Second, 40 * time.Second},
		{257, 300 * time.Second, 10 * time.Second, 40 * time.Second},
		{257, 420 * time.Second, 10 * time.Second, 17 * time.Second},
	} {
		r, job := rigAfterSlowElection(t, c.nodes)
		r.pass(c.cutAfter)
		if granted, _ := fsm.Leases(r.view()); granted != c.lease {
			t.Errorf("%+v: the lease is %v", c, granted)
		}
		r.cutOff(1)
		r.changeLeader() // It knows the lengths of earlier grants only from the state.
		r.expectCleanup(job, c.fenced)
	}
}
