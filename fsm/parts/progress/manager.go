package progress

import (
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/parts/failures"
	"github.com/muster-hpc/muster/fsm/parts/notices"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/parts/store"
	"github.com/muster-hpc/muster/fsm/parts/submit"
)

// Manager follows running programs within the command that its store holds. Package fsm sets the exported fields once.
type Manager struct {
	*store.Store
	Notices  *notices.Manager
	Submit   *submit.Manager
	Outcome  *outcome.Manager
	Attempts *attempts.Manager
	Failures *failures.Manager
}
