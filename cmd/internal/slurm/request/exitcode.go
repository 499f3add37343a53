package request

import (
	"strconv"

	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
)

// ErrorCode is the exit code for a failure of the command itself. SLURM_EXIT_ERROR lets a script tell it from a failure of the job.
func ErrorCode(s *session.Session) int { return codeFrom(s, "SLURM_EXIT_ERROR", submit.CodeRefused) }

// BusyCode is the exit code when --immediate gives up.
func BusyCode(s *session.Session) int { return codeFrom(s, "SLURM_EXIT_IMMEDIATE", ErrorCode(s)) }

// codeFrom ignores values that would make a failure look like success.
func codeFrom(s *session.Session, variable string, fallback int) int {
	code, err := strconv.ParseUint(s.Get(variable), 10, 8)
	if err != nil || code == 0 {
		return fallback
	}
	return int(code)
}

// Refuse prints why sattach or sbcast cannot use its command line, and returns the exit code.
func Refuse(s *session.Session, err error) int {
	s.Wrong(err)
	return submit.CodeOf(err)
}
