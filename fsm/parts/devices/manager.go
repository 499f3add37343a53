package devices

import "github.com/muster-hpc/muster/fsm/parts/store"

// Manager allocates devices within the command that its store holds. Package fsm sets the exported fields once.
type Manager struct {
	*store.Store

	// keptToCheck has the nodes that the command may have made unusable for the jobs that keep them.
	keptToCheck []uint32
	// mayResume has the suspended attempts that may have all their CPUs back when the command ends.
	mayResume []uint64
}
