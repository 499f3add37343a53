package control

import (
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/sched/control/internal/liveness"
)

func TestOnlyAJobThatPassesABlockedOneCountsAsBackfilled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.cluster(2)
		half, blocked, small := spec(2), spec(2), spec(1)
		half.Resources.GpusPerNode = 7
		small.Resources.GpusPerNode, small.TimeLimitS = 1, 60
		r.eventually(5*time.Second, "the first job runs", r.running(r.submit(half)))
		r.submit(blocked)
		r.eventually(5*time.Second, "the small job runs", r.running(r.submit(small)))
		s := r.control.Status()
		if s.Placed != 2 || s.Backfilled != 1 || s.LastReservations != 1 || s.TotalQueued < 3 || s.Since == nil {
			t.Errorf("counters %v", s)
		}
	})
}

func TestTheLeaderKeepsTheNewestSampleOfANode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.cluster(2)
		view, nodes := r.log.View(), liveness.New(time.Now(), time.Now())
		node := view.Node(2)
		for _, sequence := range []uint64{1, 3, 2} {
			beat := &peerv1.Beat{Node: 2, Epoch: node.Epoch, Instance: node.Instance, Sequence: sequence, Load: &apiv1.NodeLoad{Node: 1, FreeMemoryMb: sequence}}
			nodes.Hear(view, beat, time.Now())
		}
		if loads := nodes.Loads(); len(loads) != 1 || loads[0].Node != 2 || loads[0].FreeMemoryMb != 3 {
			t.Errorf("samples %v", loads)
		}
	})
}
