package agents

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
)

// blockedLeader notes beats at once, and acknowledges them when block is closed.
type blockedLeader struct {
	Control
	block chan struct{}

	mu      sync.Mutex
	beats   []*peerv1.Beat
	batches int
}

func (l *blockedLeader) ReportLiveness(_ context.Context, beats []*peerv1.Beat) (*peerv1.ReportLivenessResponse, error) {
	l.mu.Lock()
	l.beats = append(l.beats, beats...)
	l.batches++
	l.mu.Unlock()
	<-l.block
	return &peerv1.ReportLivenessResponse{}, nil
}

func (l *blockedLeader) seen() (beats []*peerv1.Beat, batches int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.beats), l.batches
}

func TestBeatsTravelInBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		block := make(chan struct{})
		leader := &blockedLeader{block: block}
		service := newService(t, leader)
		batcher := service.liveness
		for i := range 100 {
			request := &nodev1.SyncRequest{Node: uint32(i%50 + 1), Sequence: uint64(i + 1), Instance: &apiv1.Instance{}}
			batcher.add(request, service.sessions.of(request))
		}
		close(block)
		time.Sleep(time.Second)
		batcher.mu.Lock()
		inFlight := batcher.inFlight
		batcher.mu.Unlock()
		if inFlight > 0 {
			t.Fatal("the batches do not end")
		}
		beats, batches := leader.seen()
		newest := map[uint32]uint64{}
		for _, b := range beats {
			newest[b.Node] = max(newest[b.Node], b.Sequence)
		}
		for n := uint32(1); n <= 50; n++ {
			if newest[n] != uint64(n)+50 {
				t.Errorf("node %d: newest beat %d", n, newest[n])
			}
		}
		if batches > 5 {
			t.Errorf("%d batches", batches)
		}
	})
}

func TestReadinessDoesNotWaitForTheBatchBefore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		block := make(chan struct{})
		defer close(block)
		leader := &blockedLeader{block: block}
		service := newService(t, leader)
		plain := &nodev1.SyncRequest{Node: 1, Sequence: 1, Instance: &apiv1.Instance{},
			Actual: []*nodev1.ActualAttempt{{JobId: 5, State: nodev1.WorkState_WORK_STATE_RUNNING}}}
		ready := &nodev1.SyncRequest{Node: 2, Sequence: 1, Instance: &apiv1.Instance{},
			Actual: []*nodev1.ActualAttempt{{JobId: 7, State: nodev1.WorkState_WORK_STATE_PREPARED}}}
		service.liveness.add(plain, service.sessions.of(plain))
		service.liveness.add(ready, service.sessions.of(ready))
		time.Sleep(100 * time.Millisecond)
		beats, _ := leader.seen()
		if len(beats) != 2 {
			t.Fatalf("%d beats have arrived while the first batch is on its way", len(beats))
		}
		for _, b := range beats {
			if b.Node == 1 && len(b.Actual) != 0 || b.Node == 2 && len(b.Actual) != 1 {
				t.Errorf("beat %v", b)
			}
		}
	})
}
