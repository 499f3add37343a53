package outcome

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/internal/storage"
	"github.com/muster-hpc/muster/node/journal"
	"github.com/muster-hpc/muster/node/run"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
	"github.com/muster-hpc/muster/proto/textfmt"
)

// maxMessage bounds a message in a report, in bytes, because reports go through Raft.
const maxMessage = 1000

// Clip bounds a message, and makes it valid UTF-8.
func Clip(message string) string {
	return textfmt.Truncate(strings.ToValidUTF8(message, "?"), maxMessage+len("…"), "…")
}

// PrepareError is why a step could not be prepared, for the user.
type PrepareError struct {
	Message      string
	IsUsersFault bool
}

func (e *PrepareError) Error() string { return e.Message }

// UserError marks an error as the fault of the job's user, not of the node.
func UserError(err error) *PrepareError {
	return &PrepareError{Message: err.Error(), IsUsersFault: true}
}

// State is the final state of a step that has failed so.
func (e *PrepareError) State() *supervisorv1.StepState {
	return &supervisorv1.StepState{Version: run.Version, Phase: supervisorv1.Phase_PHASE_FAILED, Sentence: e.Message, UsersFault: e.IsUsersFault}
}

// AsPrepareError makes any error one for the user. A full disk is named; dir is the agent's directory.
func AsPrepareError(dir string, err error) *PrepareError {
	var p *PrepareError
	var outage *storage.Fault
	switch {
	case errors.As(err, &outage):
		return &PrepareError{Message: outage.Error()}
	case errors.As(err, &p):
		return p
	case errors.Is(err, journal.ErrNoSpace), errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EDQUOT):
		return &PrepareError{Message: fmt.Sprintf("no space is left on the disk of the agent's directory %s; free some space there", dir)}
	case errors.Is(err, context.DeadlineExceeded):
		return &PrepareError{Message: "the step was not prepared in time: " + err.Error()}
	}
	return &PrepareError{Message: "the step could not be prepared: " + err.Error()}
}
