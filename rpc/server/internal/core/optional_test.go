package core

import "github.com/muster-hpc/muster/sched/control"

// Translate finds the interface by type assertion.
var _ detailedError = (*control.RefusedError)(nil)
