package reports

import (
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/parts/blame"
	"github.com/muster-hpc/muster/fsm/parts/devices"
	"github.com/muster-hpc/muster/fsm/parts/failures"
	"github.com/muster-hpc/muster/fsm/parts/notices"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/parts/progress"
	"github.com/muster-hpc/muster/fsm/parts/services"
	"github.com/muster-hpc/muster/fsm/parts/store"
)

// Manager applies the reports of agents within the command that its store holds. Package fsm sets the exported fields once.
type Manager struct {
	*store.Store
	Devices  *devices.Manager
	Notices  *notices.Manager
	Outcome  *outcome.Manager
	Blame    *blame.Manager
	Attempts *attempts.Manager
	Failures *failures.Manager
	Services *services.Manager
	Progress *progress.Manager
}
