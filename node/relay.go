package node

import (
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// Detour calls the control plane through other nodes.
type Detour interface {
	Controllers
	// Turn gives up the connections that there are, so that the next call finds another way.
	Turn()
}

// Ways returns the nodes that may relay calls to the controllers. Those that share a job with this node come first, because they are
// up and on the same networks.
func (a *Agent) Ways() []*nodev1.Peer {
	a.mu.Lock()
	desired := a.control.desired
	a.mu.Unlock()
	sharesJob := map[string]bool{}
	for _, order := range desired {
		names, err := notation.Expand(order.GetNodeList())
		if err != nil {
			continue
		}
		for _, name := range names {
			sharesJob[name] = true
		}
	}
	return a.peerBook.Shuffled(sharesJob)
}
