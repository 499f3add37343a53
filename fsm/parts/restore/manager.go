package restore

import (
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/parts/depend"
	"github.com/muster-hpc/muster/fsm/parts/devices"
	"github.com/muster-hpc/muster/fsm/parts/launch"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/parts/power"
	"github.com/muster-hpc/muster/fsm/parts/progress"
	"github.com/muster-hpc/muster/fsm/parts/store"
	"github.com/muster-hpc/muster/fsm/parts/updates"
)

// Manager settles a restore within the command that its store holds. Package fsm sets the exported fields once.
type Manager struct {
	*store.Store
	Devices  *devices.Manager
	Depend   *depend.Manager
	Outcome  *outcome.Manager
	Attempts *attempts.Manager
	Progress *progress.Manager
	Power    *power.Manager
	Launch   *launch.Manager
	Updates  *updates.Manager
}
