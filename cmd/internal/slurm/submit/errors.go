package submit

import (
	"errors"
	"fmt"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
)

// Error is an option value that is refused.
type Error struct {
	// Text is the message after "sbatch: error: ".
	Text string
	// Fatal prints "sbatch: fatal: " instead.
	Fatal bool
	// Code is the exit code.
	Code int

	// cause is set if Text has Slurm's wording. The muster commands print the cause instead.
	cause error
	// origin is set if Locate may add a line of the script.
	origin *origin
}

// Error returns the text.
func (e *Error) Error() string { return e.Text }

// Exit codes of refusals on the client.
const (
	// CodeUsage is for words that cannot be parsed.
	CodeUsage = 255
	// CodeRefused is for everything else.
	CodeRefused = 1
)

var errNotBoolean = errors.New("expected true or false")

// CodeOf is the exit code for an error of this package or of the option package.
func CodeOf(err error) int {
	if own, ok := errors.AsType[*Error](err); ok {
		return own.Code
	}
	if _, ok := errors.AsType[*option.RefusedError](err); ok {
		return CodeRefused
	}
	return CodeUsage
}

func refused(format string, args ...any) error {
	return &Error{Text: fmt.Sprintf(format, args...), Code: CodeRefused}
}

func fatal(format string, args ...any) error {
	return &Error{Text: fmt.Sprintf(format, args...), Code: CodeRefused, Fatal: true}
}

// malformed is a value for which Slurm has a message other than "Invalid --NAME specification".
func malformed(code int, format string, args ...any) error {
	return &Error{Text: fmt.Sprintf(format, args...), Code: code, cause: value.ErrInvalid}
}

// submissionFailed is a value that Slurm leaves to its controller to refuse, with the given words.
func submissionFailed(words string, cause error) error {
	return &Error{Text: fmt.Sprintf("Batch job submission failed: %s\n%v", words, cause), Code: CodeRefused, cause: cause}
}

// explain turns the error of a setter into the command's message.
func explain(c Command, r *row, text string, err error) error {
	own, isOwn := errors.AsType[*Error](err)
	if c.isIn(slurmCommands) {
		if isOwn {
			return own
		}
		return &Error{Text: "Invalid --" + r.name + " specification", Code: CodeUsage}
	}
	if isOwn && own.cause == nil {
		return own
	}
	if isOwn {
		err = own.cause
	}
	shown := r.as(c)
	if errors.Is(err, value.ErrInvalid) {
		return refused("--%s %q: expected %s, for example %s", shown.name, text, shown.meta, shown.example)
	}
	return refused("--%s %q: %v", shown.name, text, err)
}
