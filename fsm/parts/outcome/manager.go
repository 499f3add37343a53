package outcome

import (
	"github.com/muster-hpc/muster/fsm/parts/notices"
	"github.com/muster-hpc/muster/fsm/parts/store"
)

// Manager revises endings within the command that its store holds. Package fsm sets the exported fields once.
type Manager struct {
	*store.Store
	Notices *notices.Manager
}
