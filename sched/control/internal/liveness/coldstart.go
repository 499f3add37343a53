package liveness

import (
	"maps"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// After a failover the nodes that were up a second ago still are. After a time without controllers, as in a power cut, the state says
// nothing about them: each is unreported until it syncs or joins.

// BeginCold makes every node that is up unreported. It precedes all other calls.
func (t *Tracker) BeginCold(v *fsm.View) {
	t.unreported = map[uint32]bool{}
	for n := range v.Nodes() {
		if isUp(n) {
			t.unreported[n.Number] = true
		}
	}
	t.unavailable = maps.Clone(t.unreported)
}

// IsUnreported reports whether a node was up before a cold start, and has not been heard since.
func (t *Tracker) IsUnreported(n *apiv1.Node) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.unreported[n.GetNumber()]
}
