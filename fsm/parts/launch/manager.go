package launch

import (
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/parts/blame"
	"github.com/muster-hpc/muster/fsm/parts/depend"
	"github.com/muster-hpc/muster/fsm/parts/devices"
	"github.com/muster-hpc/muster/fsm/parts/failures"
	"github.com/muster-hpc/muster/fsm/parts/notices"
	"github.com/muster-hpc/muster/fsm/parts/progress"
	"github.com/muster-hpc/muster/fsm/parts/services"
	"github.com/muster-hpc/muster/fsm/parts/store"
)

// Manager places and starts work within the command that its store holds. Package fsm sets the exported fields once.
type Manager struct {
	*store.Store
	Devices  *devices.Manager
	Notices  *notices.Manager
	Depend   *depend.Manager
	Blame    *blame.Manager
	Attempts *attempts.Manager
	Failures *failures.Manager
	Services *services.Manager
	Progress *progress.Manager
}
