package session

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/proto/notation"
)

// maxCommandBytes bounds a line of ReadCommands. It is what Linux allows for one argument.
const maxCommandBytes = 128 << 10

// ReadCommands is the interactive mode of scontrol and sacctmgr. It runs each line of the standard input until "exit", "quit" or the end,
// and returns 1 if any failed. A command may read an answer from Stdin, and ends the session by replacing Stdin.
func (s *Session) ReadCommands(ctx context.Context, run func(words []string) int) int {
	echoes := !isTerminal(s.Stdin) // as Slurm's line editor does
	input := bufio.NewReaderSize(s.Stdin, maxCommandBytes)
	s.Stdin = input
	code := 0
	var previous []string
	for ctx.Err() == nil && s.Stdin == io.Reader(input) {
		fmt.Fprintf(s.Stdout, "%s: ", s.Program)
		line, err := input.ReadSlice('\n')
		if err != nil && !errors.Is(err, io.EOF) {
			s.Errorf("cannot read a command of at most %d bytes: %v", maxCommandBytes, err)
			return 1
		}
		text := strings.TrimSpace(string(line))
		if echoes || err != nil {
			fmt.Fprintln(s.Stdout, notation.Printable(text))
		}
		if len(line) == 0 || strings.EqualFold(text, "exit") || strings.EqualFold(text, "quit") {
			break
		}
		if text == "" || text[0] == '#' {
			continue
		}
		words, err := value.ShellWords(text)
		if text == "!!" && previous != nil {
			words = previous
		}
		if err != nil {
			s.Errorf("%v", err)
			code = 1
			continue
		}
		previous = words
		code = max(code, run(words))
	}
	return code
}

func isTerminal(input io.Reader) bool {
	file, isFile := input.(*os.File)
	if !isFile {
		return false
	}
	info, err := file.Stat()
	return err == nil && info.Mode()&fs.ModeCharDevice != 0
}
