package blockname

import (
	"slices"
	"sync"

	"github.com/muster-hpc/muster/proto/fabric"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Finder remembers its answer for one node, because finding it expands every host list of the topology. The zero value is ready,
// and safe for concurrent use.
type Finder struct {
	mu       sync.Mutex
	switches []fabric.Switch
	// configured is the block that switches give the node.
	configured string
}

// Find returns the name of the node's block; empty if it is in none.
func (f *Finder) Find(node *apiv1.NodeSpec, settings *apiv1.Settings) string {
	var switches []fabric.Switch
	for _, s := range settings.GetSwitches() {
		switches = append(switches, fabric.Switch{Name: s.Name, Nodes: s.Nodes, Switches: s.Switches, Block: s.Block})
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Equal(switches, f.switches) {
		network, _ := fabric.New(switches) // the controllers have checked it, and a nil map places no node
		f.switches, f.configured = switches, network.Place(node.GetName(), fabric.Place{}).Block
	}
	if f.configured == "" {
		return node.GetBlock()
	}
	return f.configured
}
