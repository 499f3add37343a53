package submit

import (
	"github.com/muster-hpc/muster/fsm/parts/depend"
	"github.com/muster-hpc/muster/fsm/parts/store"
)

// Manager submits jobs within the command that its store holds. Package fsm sets the exported fields once.
type Manager struct {
	*store.Store
	Depend *depend.Manager
}
