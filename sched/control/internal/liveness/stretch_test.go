package liveness

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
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

func TestANodeIsNeverFencedWithinALeaseThatWasShortenedSince(t *testing.T) {
	for cutAfter, fenced := range map[time.Duration]time.Duration{0: 51 * time.Second, 57 * time.Second: 17 * time.Second} {
		r := newRig(t, 12)
		for _, leaseMS := range []uint32{40_000, 20_000, 10_000} {
			configuration := proto.CloneOf(r.view().Configuration())
			configuration.Settings = &apiv1.Settings{LeaseMs: leaseMS}
			r.apply(&logv1.Command{Op: &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: configuration}}})
		}
		job := r.startJob(1)
		r.pass(cutAfter)
		r.cutOff(1)
		r.changeLeader()
		r.expectCleanup(job, fenced)
	}
}
