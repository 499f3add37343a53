package submit

import (
	"os"

	"github.com/muster-hpc/muster/proto/lazyregexp"
)

var (
	assignment = lazyregexp.New(`^[A-Za-z_][A-Za-z0-9_]*=`)
	// quotedCommand is a program with an option or an assignment in the same word.
	quotedCommand = lazyregexp.New(`\s(--?[A-Za-z]|\S+=)`)
)

// CheckProgram refuses a command's first word if a slip has put a variable or arguments there. Such a command cannot start, and
// every user would see the word, which may hold a secret, in the job's name and in its error. The refusal does not quote it.
func CheckProgram(word string) error {
	var text string
	switch {
	case assignment.MatchString(word):
		text = "the command begins with a variable instead of a program; put `env` before it, or `./` if it is a path"
	case quotedCommand.MatchString(word):
		text = "the program and its arguments are one word; remove the quotes, or put `sh -c` before them"
	default:
		return nil
	}
	if _, err := os.Stat(word); err == nil {
		return nil
	}
	return &Error{Text: text, Code: CodeRefused}
}
