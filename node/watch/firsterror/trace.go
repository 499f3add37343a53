package firsterror

import (
	"strings"

	"github.com/muster-hpc/muster/node/watch/trainlog"
)

// This file finds the commands that a shell echoes under "set -x". An argument of several lines, such as the script of
// "bash -c" or "python -c", may quote any error, and only its first line has the shell's mark.

// maxTraceLines bounds such an argument. dash echoes no quotes, so one that seems to open may never close.
const maxTraceLines = 200

// trace follows the quotes of an echoed command.
type trace struct {
	// linesLeft is positive inside the quotes of the command that begins at offset.
	linesLeft int
	offset    int64
}

// follow takes in the line that begins at an offset. If it ends an echoed command, it returns where that has begun.
func (t *trace) follow(line string, offset int64) (from int64, isEchoed bool) {
	if t.linesLeft > 0 {
		t.linesLeft--
		if endsInQuotes(line, true) {
			return 0, false
		}
		t.linesLeft = 0
		return t.offset, true
	}
	if !strings.Contains(line, "+ ") { // This is much cheaper than the expression.
		return 0, false
	}
	command := line[len(labels.FindString(line)):]
	if !trainlog.IsShellTrace([]byte(command)) || strings.Contains(command, "Exception Group Traceback") {
		return 0, false
	}
	if endsInQuotes(command, false) {
		t.linesLeft, t.offset = maxTraceLines, offset
	}
	return offset, true
}

// endsInQuotes follows the quoting of bash, which puts whole words into single quotes. Other apostrophes do not count.
func endsInQuotes(line string, isQuoted bool) bool {
	line = " " + strings.ReplaceAll(line, `'\''`, "_") + " "
	for i := 1; i < len(line)-1; i++ {
		switch {
		case line[i] != '\'':
		case isQuoted:
			isQuoted = !strings.ContainsRune(" \n)", rune(line[i+1]))
		default:
			isQuoted = strings.ContainsRune(" =(", rune(line[i-1]))
		}
	}
	return isQuoted
}
