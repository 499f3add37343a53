package power

import (
	"github.com/muster-hpc/muster/fsm/parts/blame"
	"github.com/muster-hpc/muster/fsm/parts/devices"
	"github.com/muster-hpc/muster/fsm/parts/nodes"
	"github.com/muster-hpc/muster/fsm/parts/store"
)

// Manager changes the nodes of pools within the command that its store holds. Package fsm sets the exported fields once.
type Manager struct {
	*store.Store
	Devices *devices.Manager
	Blame   *blame.Manager
	Nodes   *nodes.Manager

	// dueForRelease has the nodes that the command may have left idle while they wait for their release.
	dueForRelease []uint32
}
