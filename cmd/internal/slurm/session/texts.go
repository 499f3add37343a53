package session

import (
	"errors"
	"fmt"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
)

// Texts prints the help, the usage or the version if the command line asks for one, and tells whether it does.
func (s *Session) Texts(table *option.Table, line *option.Set, operands, purpose string) bool {
	switch {
	case line.Has("help"):
		fmt.Fprint(s.Stdout, table.Help(s.Program, operands, purpose))
	case line.Has("usage"):
		fmt.Fprint(s.Stdout, table.Usage(s.Program, operands))
	case line.Has("version"):
		s.Version()
	default:
		return false
	}
	return true
}

// Wrong prints why a command line can't be used and returns 1.
func (s *Session) Wrong(err error) int {
	if usage, ok := errors.AsType[*option.UsageError](err); ok {
		s.Usage(usage)
	} else {
		s.Errorf("%v", err)
	}
	return 1
}

// Fail prints a message as it is, without the program's name, and returns 1.
func (s *Session) Fail(message string) int {
	fmt.Fprintln(s.Stderr, message)
	return 1
}
