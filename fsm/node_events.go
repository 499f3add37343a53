package fsm

import (
	"github.com/muster-hpc/muster/fsm/internal/nodeevents"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// NodeEvents returns copies of the periods in which nodes were down or drained, by start and node.
func NodeEvents(v *View) *apiv1.NodeEvents { return nodeevents.List(v) }
