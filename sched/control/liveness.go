package control

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/planted"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
)

// recentBeats is how many beats of a node are remembered to recognise the grant that it echoes.
const recentBeats = 8

// liveness is what the leader knows of nodes being alive, from Syncs of this term only.
type liveness struct {
	began time.Time
	// before is the last state time of the terms before: the last sign of life, as far as this term knows, of nodes that it never heard of.
	before time.Time
	mu     sync.Mutex
	lives  map[uint32]*life
	// knocks are joins that the state was not seen to have yet, by name.
	knocks map[string]knock
	// silent are the nodes that are up and were not heard of for a lease, at the last look; crowded tells that more nodes were overdue than may be
	// while anything is decided about one. The map is replaced, never changed.
	silent  map[uint32]bool
	crowded bool
	// changes counts how often other nodes were silent.
	changes atomic.Uint64
	// crowdedAt is when more nodes were overdue than may be, as far as this term knows.
	crowdedAt time.Time
	// forgotten has since when nodes are left out of the peer books, as far as this term knows.
	forgotten map[uint32]forgetting
	// poolHistory tells what old peer books may say.
	poolHistory poolHistory
}

// forgetting is a node in an epoch in which it is down.
type forgetting struct {
	epoch uint32
	since time.Time
}

// life is one node as heard of in this term. Times are when beats were received: the lease began before, when they were sent.
type life struct {
	epoch    uint32
	instance *apiv1.Instance
	sequence uint64
	heard    time.Time
	// granted is the newest beat that was acknowledged: no lease of the node began later.
	granted time.Time
	// confirmed is the newest beat whose grant the node echoed: it has had that lease for certain.
	confirmed time.Time
	// echoed is the same, but never the time of a join: with that lease the node got a peer book that was up to date.
	echoed time.Time
	// powerFenced is when a call of the power fence for the node last returned, with or without success.
	powerFenced time.Time
	recent      [recentBeats]beatTime
	next        int
	// actual has what the node reports of its attempts, by job.
	actual map[uint32]*nodev1.ActualAttempt
	// findings are what it says of others that it was asked about.
	findings []*nodev1.PeerFinding
	// load is the latest sample; nil for an agent that sends none.
	load *apiv1.NodeLoad
}

type beatTime struct {
	sequence uint64
	at       time.Time
}

func newLiveness(began time.Time) *liveness {
	return &liveness{began: began, before: began, lives: map[uint32]*life{}, knocks: map[string]knock{}, silent: map[uint32]bool{}, forgotten: map[uint32]forgetting{}}
}

// of returns a node's life. A node not heard of has a lease that was granted when the term began. The caller holds mu.
func (l *liveness) of(n *apiv1.Node) *life {
	x := l.lives[n.Number]
	if x == nil {
		x = &life{epoch: n.Epoch, instance: n.Instance, heard: l.began, granted: l.began, confirmed: l.began}
		l.lives[n.Number] = x
	}
	if len(l.knocks) == 0 || n.State != apiv1.NodeState_NODE_STATE_UP {
		return x
	}
	if k, joins := l.knocks[n.Spec.GetName()]; joins && sameInstance(k.instance, n.Instance) {
		if delete(l.knocks, n.Spec.GetName()); k.at.After(x.heard) {
			x.heard = k.at
		}
	}
	return x
}

// knock is a join that was proposed.
type knock struct {
	instance *apiv1.Instance
	at       time.Time
}

// knocked notes a join before it is proposed. The state may have the node before joined is called, and it has not been silent then.
func (l *liveness) knocked(name string, instance *apiv1.Instance, at time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.knocks[name] = knock{instance, at}
}

// lastSign is when a node was heard of last, as far as is known. The caller holds mu.
func (l *liveness) lastSign(n *apiv1.Node) time.Time {
	if x := l.of(n); !x.heard.Equal(l.began) {
		return x.heard
	}
	return l.before
}

// joined begins a life. The join of a new instance is as good as a beat with a confirmed grant.
func (l *liveness) joined(number, epoch uint32, instance *apiv1.Instance, at time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	granted := l.began
	if old := l.lives[number]; old != nil {
		granted = old.granted
		if sameInstance(old.instance, instance) {
			// An agent that was started again may count its Syncs anew. Its join confirms no lease: until it echoes a grant, it or its
			// keeper may tell peers that the node has none, and the node must count as overdue.
			old.epoch, old.heard, old.sequence, old.recent = epoch, at, 0, [recentBeats]beatTime{}
			old.echoed = time.Time{}
			return
		}
	}
	l.lives[number] = &life{epoch: epoch, instance: instance, heard: at, granted: granted, confirmed: at}
}

// patienceFor is how long a beat may wait for an entry that is written anyway. It does not wait if its sender has no lease, has none that
// was renewed in time, or tells of silent nodes. It waits only briefly for the first grant of a term: the election has used up part of the lease.
func (l *liveness) patienceFor(b *peerv1.Beat, at time.Time, limits bounds) time.Duration {
	if b.LastGrant == 0 || len(b.Findings) > 0 {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	x := l.lives[b.Node]
	switch {
	case x == nil || at.Sub(x.granted) > limits.overdue():
		return 0
	case !x.granted.After(l.began):
		return min(limits.patience(), patienceReady)
	}
	return limits.patience()
}

// hear takes in a beat; false if its sender is not the node's present life.
func (l *liveness) hear(v *fsm.View, b *peerv1.Beat, at time.Time) bool {
	n := v.Node(b.Node)
	if n == nil || n.State != apiv1.NodeState_NODE_STATE_UP || n.Epoch != b.Epoch || !sameInstance(n.Instance, b.Instance) {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	x := l.of(n)
	if x.epoch != b.Epoch || !sameInstance(x.instance, b.Instance) {
		x = &life{epoch: b.Epoch, instance: b.Instance, heard: at, granted: x.granted, confirmed: at}
		l.lives[b.Node] = x
	}
	if b.Sequence <= x.sequence {
		return true // An older one that came late says nothing new.
	}
	x.sequence, x.heard, x.findings, x.load = b.Sequence, at, b.Findings, b.Load
	for _, r := range x.recent {
		if r.sequence != b.LastGrant || r.sequence == 0 {
			continue
		}
		if r.at.After(x.confirmed) {
			x.confirmed = r.at
		}
		if r.at.After(x.echoed) {
			x.echoed = r.at
		}
	}
	x.recent[x.next] = beatTime{b.Sequence, at}
	x.next = (x.next + 1) % recentBeats
	x.actual = make(map[uint32]*nodev1.ActualAttempt, len(b.Actual))
	for _, a := range b.Actual {
		// Of two attempts of a job only the newer can prepare.
		if old := x.actual[a.JobId]; old == nil || old.Fence.GetAttempt() < a.Fence.GetAttempt() ||
			old.Fence.GetAttempt() == a.Fence.GetAttempt() && old.Fence.GetPlacement() < a.Fence.GetPlacement() {
			x.actual[a.JobId] = a
		}
	}
	return true
}

// grant notes that leases may begin with beats received at that time. It is called before the answer is given.
func (l *liveness) grant(beats []*peerv1.Beat, refused map[uint32]bool, at time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, b := range beats {
		if x := l.lives[b.Node]; x != nil && !refused[b.Node] && at.After(x.granted) {
			x.granted = at
		}
	}
}

// suspects are the nodes on which nothing new is placed. The map must not be changed.
func (l *liveness) suspects() map[uint32]bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.silent
}

// missed are the silent nodes, unless too many are: then nothing is decided about them.
func (l *liveness) missed() map[uint32]bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.crowded {
		return nil
	}
	return l.silent
}

// reported returns what a node says of a job's attempt under a fence, nil if nothing or if it is silent: nothing starts without a lease. The
// result must not be changed.
func (l *liveness) reported(node, job uint32, fence *apiv1.Fence) *nodev1.ActualAttempt {
	l.mu.Lock()
	defer l.mu.Unlock()
	x := l.lives[node]
	if x == nil || l.silent[node] {
		return nil
	}
	a := x.actual[job]
	if a == nil || a.Fence.GetIncarnation() != fence.Incarnation || a.Fence.GetAttempt() != fence.Attempt || a.Fence.GetPlacement() != fence.Placement {
		return nil
	}
	return a
}

func sameInstance(a, b *apiv1.Instance) bool {
	return a.GetBootId() == b.GetBootId() && a.GetNonce() == b.GetNonce()
}

// ReportLiveness takes in Syncs that controllers pass on. It answers when an entry proposed after it was called has committed: within a
// twentieth of the lease and a commit, soon if one of the nodes prepares something or has no grant of this term, and at once if one has no lease.
// Only then may leases be granted
// for these beats, by a controller that has applied the index in the answer. Beats of a node's former lives are listed as refused. Errors: ErrNotLeading; a bare error of ctx.
func (c *Control) ReportLiveness(ctx context.Context, beats []*peerv1.Beat) (*peerv1.ReportLivenessResponse, error) {
	r, err := c.current()
	if err != nil {
		return nil, err
	}
	at := time.Now()
	v := c.cfg.Replica.View()
	response := &peerv1.ReportLivenessResponse{Term: r.term}
	limits := boundsOf(v)
	refused, ready, found, patience := map[uint32]bool{}, false, false, limits.patience()
	for _, b := range beats {
		if !r.nodes.hear(v, b, at) {
			refused[b.Node] = true
			response.Refused = append(response.Refused, b.Node)
			continue
		}
		ready, found = ready || len(b.Actual) > 0, found || len(b.Findings) > 0
		if patience > 0 {
			patience = min(patience, r.nodes.patienceFor(b, at, limits))
		}
	}
	if ready {
		patience = min(patience, patienceReady)
		r.noteFailed(v, beats, refused)
		r.ready.raise()
	}
	if found {
		r.found.raise()
	}
	if planted.Active(c.cfg.Faults.GrantWithoutCommit) {
		response.Index = v.Revision().GetIndex()
	} else if response.Index, err = r.committed(ctx, patience); err != nil {
		return nil, err
	}
	r.nodes.grant(beats, refused, at)
	if c.cfg.Observer != nil {
		c.cfg.Observer.LeasesGranted(len(beats) - len(response.Refused))
	}
	return response, nil
}
