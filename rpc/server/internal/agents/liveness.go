package agents

import (
	"context"
	"runtime"
	"sync"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
)

// livenessBatcher passes Syncs to the leader in batches that form by themselves: what comes while a batch is on its way
// goes with the next. Readiness and agents without a lease do not wait for that, up to urgentInFlight messages: a gang starts
// when its last node is ready, and nothing starts on a node without a lease. Of each node only the newest beat waits.
type livenessBatcher struct {
	service *Service

	mu       sync.Mutex
	queue    []*queuedBeat
	byNode   map[uint32]*queuedBeat
	urgent   bool // the queue holds readiness, or an agent without a lease
	inFlight int
	next     time.Time // before this no batch is taken
}

// urgentInFlight bounds the messages on their way to the leader while one of them is urgent.
const urgentInFlight = 16

// Between two batches there is batchSpacing for each node of the cluster, at most maxBatchSpacing: each batch costs the controllers a
// log entry, and what many agents say within moments is to share it. With few agents nothing waits.
const (
	batchSpacing    = 10 * time.Microsecond
	maxBatchSpacing = 50 * time.Millisecond
)

// untilNextBatch goes by the wall clock, so that the batches of all controllers share an entry too.
func (s *Service) untilNextBatch() time.Duration {
	spacing := min(time.Duration(max(1, s.core.Replica.View().PoweredNodeCount()))*batchSpacing, maxBatchSpacing)
	return spacing - time.Duration(time.Now().UnixNano())%spacing
}

// grantsPerTurn bounds the Syncs that are woken before other work gets a turn. Raft's heartbeats would otherwise wait behind the
// thousands that the first entry of a term grants.
const grantsPerTurn = 16

type queuedBeat struct {
	beat     *peerv1.Beat
	session  *session
	received time.Time
}

// add queues the beat of a Sync.
func (b *livenessBatcher) add(request *nodev1.SyncRequest, session *session) {
	beat := &peerv1.Beat{Node: request.Node, Epoch: request.Epoch, Instance: request.Instance, Sequence: request.Sequence,
		LastGrant: request.LastGrant, Actual: preparing(request.Actual), Findings: request.Findings, Load: request.Load, Witnesses: request.Witnesses,
		Activities: request.Activities}
	urgent := beat.LastGrant == 0 || len(beat.Findings) > 0 // A gang stands still while its nodes say whom they don't reach.
	for _, attempt := range beat.Actual {
		urgent = urgent || attempt.State == nodev1.WorkState_WORK_STATE_PREPARED
		for _, step := range attempt.Steps {
			urgent = urgent || step.State == nodev1.WorkState_WORK_STATE_PREPARED || step.Failure != nil
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.byNode == nil {
		b.byNode = map[uint32]*queuedBeat{}
	}
	if waiting := b.byNode[beat.Node]; waiting != nil && (waiting.session != session || waiting.beat.Sequence < beat.Sequence) {
		*waiting = queuedBeat{beat, session, time.Now()}
	} else if waiting == nil {
		queued := &queuedBeat{beat, session, time.Now()}
		b.byNode[beat.Node] = queued
		b.queue = append(b.queue, queued)
	}
	b.urgent = b.urgent || urgent
	if b.inFlight == 0 || b.urgent && b.inFlight < urgentInFlight {
		b.inFlight++
		b.service.core.Go(b.run)
	}
}

// preparing is what the leader needs to know: the attempts that prepare, or have steps that do, or a step of which a task failed.
func preparing(actual []*nodev1.ActualAttempt) []*nodev1.ActualAttempt {
	var list []*nodev1.ActualAttempt
	for _, attempt := range actual {
		relevant := unstarted(attempt.State)
		for _, step := range attempt.Steps {
			relevant = relevant || unstarted(step.State) || step.Failure != nil
		}
		if relevant {
			list = append(list, attempt)
		}
	}
	return list
}

func unstarted(state nodev1.WorkState) bool {
	return state == nodev1.WorkState_WORK_STATE_PREPARING || state == nodev1.WorkState_WORK_STATE_PREPARED
}

// run sends batches until nothing waits.
func (b *livenessBatcher) run() {
	for {
		b.turn()
		batch := b.queue[:min(len(b.queue), beatBatch)]
		b.queue = b.queue[len(batch):]
		if len(b.queue) == 0 {
			b.queue, b.urgent = nil, false
		}
		for _, queued := range batch {
			delete(b.byNode, queued.beat.Node)
		}
		if len(batch) == 0 || b.service.core.Lifetime.Err() != nil {
			b.inFlight--
			b.mu.Unlock()
			return
		}
		b.next = time.Now().Add(b.service.untilNextBatch())
		b.mu.Unlock()
		b.service.reportLiveness(batch)
	}
}

// turn returns with mu held when the next batch may be taken, or when there is none.
func (b *livenessBatcher) turn() {
	for {
		b.mu.Lock()
		wait := time.Until(b.next)
		if wait <= 0 || len(b.queue) == 0 || b.service.core.Lifetime.Err() != nil {
			return
		}
		b.mu.Unlock()
		wake.Sleep(b.service.core.Lifetime, wait)
	}
}

// reportLiveness passes one batch to the leader and notes the grants once its entry is applied here. A batch that finds
// no leader in time is dropped: the agents' next Syncs say the same again.
func (s *Service) reportLiveness(batch []*queuedBeat) {
	ctx, cancel := context.WithTimeout(s.core.Lifetime, core.SilenceOfLeader)
	defer cancel()
	beats := make([]*peerv1.Beat, len(batch))
	for i, queued := range batch {
		beats[i] = queued.beat
	}
	var response *peerv1.ReportLivenessResponse
	err := s.core.OnLeader(ctx, "a liveness batch", s.core.MayRetry,
		func(ctx context.Context) (err error) {
			response, err = s.control.ReportLiveness(ctx, beats)
			return err
		},
		func(ctx context.Context, leader core.PeerClient) (err error) {
			response, err = leader.ReportLiveness(ctx, &peerv1.ReportLivenessRequest{Beats: beats})
			return err
		})
	if err != nil {
		s.core.Log.Debug("liveness was not acknowledged", "beats", len(beats), "error", err)
		return
	}
	if _, err := s.core.Replica.WaitIndex(ctx, response.Index); err != nil {
		s.core.Log.Debug("the entry of a liveness batch was not applied in time", "index", response.Index, "error", err)
		return
	}
	refused := map[uint32]bool{}
	for _, node := range response.Refused {
		refused[node] = true
	}
	for i, queued := range batch {
		if !refused[queued.beat.Node] {
			queued.session.grant(grantedSync{queued.beat.Sequence, queued.received})
		}
		if (i+1)%grantsPerTurn == 0 {
			runtime.Gosched()
		}
	}
}
