package nodes

import (
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/parts/blame"
	"github.com/muster-hpc/muster/fsm/parts/devices"
	"github.com/muster-hpc/muster/fsm/parts/notices"
	"github.com/muster-hpc/muster/fsm/parts/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Manager changes nodes within the command that its store holds. Package fsm sets the exported fields once.
type Manager struct {
	*store.Store
	Devices  *devices.Manager
	Notices  *notices.Manager
	Blame    *blame.Manager
	Attempts *attempts.Manager
	Pools    Pools

	// dueForReboot has the nodes that the command may have left idle while they wait for a reboot.
	dueForReboot []uint32
	// dueForRepair has the nodes whose repair it may have let begin or go on.
	dueForRepair []uint32
}

// Pools adds a pool's rules to the join, eviction and resume of a node. Package power implements it.
type Pools interface {
	AdmitPoolMachine(n *apiv1.Node, j *logv1.JoinNode) (*apiv1.Node, *apiv1.ErrorDetail)
	EvictNode(n *apiv1.Node, reason string) *apiv1.Node
	ResumePoolNode(n *apiv1.Node) *apiv1.Node
}
