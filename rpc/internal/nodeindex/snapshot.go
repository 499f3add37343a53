package nodeindex

import (
	"sync"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/nodestatus"
	"github.com/muster-hpc/muster/proto/reserved"
)

const (
	// maxAge is how long callers share a snapshot, which keeps the scans of a large cluster below 1 % of a core.
	maxAge = 3 * time.Second
	// buildGrace is for how much longer they use it while the next is being built.
	buildGrace = time.Second
	// agePerNode shortens maxAge for a smaller cluster, whose scan costs less.
	agePerNode = 300 * time.Microsecond
)

// Snapshot has the status of every node at one view.
type Snapshot struct {
	layout  *layout
	info    *apiv1.ReadInfo
	builtAt time.Time
	// nodes, statuses and usePercent are in the order of layout.members.
	nodes      []*apiv1.Node
	statuses   []queryv1.NodeStatus
	usePercent []uint32
}

// Source is what a snapshot is built from.
type Source struct {
	View *fsm.View
	Info *apiv1.ReadInfo
	// ListSilent returns the nodes that the leader has not heard from. It is called only if a snapshot is built.
	ListSilent func() []*apiv1.SilentNode
}

// Cache shares snapshots between callers. The zero value is ready to use.
type Cache struct {
	mu      sync.Mutex
	latest  *Snapshot
	expires time.Time
}

// Get returns a snapshot that is at most maxAge plus buildGrace old, and not before the revision atLeast, which may be nil.
func (c *Cache) Get(now time.Time, atLeast *apiv1.Revision, source Source) *Snapshot {
	c.mu.Lock()
	latest := c.latest
	isUsable := latest != nil && now.Before(c.expires) && records.CompareRevisions(latest.info.GetRevision(), atLeast) >= 0
	if !isUsable {
		// Other callers keep the previous snapshot while this one builds the next, so none waits for the leader's answer.
		c.expires = now.Add(min(maxAge, time.Duration(source.View.NodeCount())*agePerNode))
	}
	c.mu.Unlock()
	if isUsable && now.Sub(latest.builtAt) < maxAge+buildGrace {
		return latest
	}

	next := newSnapshot(source, latest, now)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.latest == nil || !next.builtAt.Before(c.latest.builtAt) {
		c.latest = next
	}
	return next
}

// newSnapshot scans the nodes. It reuses the layout of previous, which may be nil, if that still fits.
func newSnapshot(source Source, previous *Snapshot, now time.Time) *Snapshot {
	s := &Snapshot{info: source.Info, builtAt: now}
	if previous != nil && previous.layout.fits(source.View) {
		s.layout = previous.layout
	} else {
		s.layout = newLayout(source.View)
	}
	isSilent := map[uint32]bool{}
	for _, silent := range source.ListSilent() {
		isSilent[silent.Node] = true
	}
	reservations := reserved.ByNode(source.View.Reservations(), now)
	count := len(s.layout.members)
	s.nodes = make([]*apiv1.Node, count)
	s.statuses = make([]queryv1.NodeStatus, count)
	s.usePercent = make([]uint32, count)
	for i, m := range s.layout.members {
		node := source.View.Node(m.number)
		s.nodes[i] = node
		s.statuses[i] = nodestatus.At(node, isSilent[m.number], reservations[m.number], now)
		s.usePercent[i] = nodestatus.UsePercent(node)
	}
	return s
}
