package core

import (
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/sched/control"
)

// Translate finds the interface by type assertion.
var _ detailedError = (*control.RefusedError)(nil)

// So does ExplainStall.
var _ writeTimer = (*replica.Replica)(nil)
