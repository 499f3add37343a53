package notices

import "github.com/muster-hpc/muster/fsm/parts/store"

// Manager gives notices, signals and warnings within the command that its store holds. Package fsm sets the exported fields once.
type Manager struct {
	*store.Store

	// drained and due find the nodes that keep the notice of a drain in force.
	drained, due store.NodeSearch
}
