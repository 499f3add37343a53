package control

import (
	"time"

	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched"
)

// NodeLoads returns the latest sample of each node that has sent one in this term, in no order; none on a controller that does not lead.
func (c *Control) NodeLoads() []*apiv1.NodeLoad {
	r, err := c.current()
	if err != nil {
		return nil
	}
	return r.nodes.Loads()
}

// countPass adds a pass to the term's counters. placed is the number of its placements that were committed.
func countPass(s *apiv1.SchedulerStatus, d *sched.Decisions, took time.Duration, placed int) {
	s.Passes++
	s.LastPassTime = stamp(clustertime.Now())
	s.LastPassUs = uint64(took.Microseconds())
	s.MaxPassUs = max(s.MaxPassUs, s.LastPassUs)
	s.TotalPassUs += s.LastPassUs
	s.LastConsidered = uint64(d.Considered)
	s.TotalConsidered += s.LastConsidered
	s.LastReservations = uint64(len(d.Reservations))
	s.TotalReservations += s.LastReservations
	s.TotalQueued += uint64(d.Queued)
	s.Placed += uint64(placed)
	s.Backfilled += uint64(min(d.Backfilled, placed))
	if !d.Complete {
		s.IncompletePasses++
	}
}
