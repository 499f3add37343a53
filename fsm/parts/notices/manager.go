package notices

import "github.com/muster-hpc/muster/fsm/parts/store"

// Manager gives notices, signals and warnings within the command that its store holds. Package fsm sets the exported fields once.
type Manager struct {
	*store.Store
}
