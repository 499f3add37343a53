package trainlog

import (
	"bytes"
	"strings"
)

// StripColours removes a terminal's control sequences from a line, in place.
func StripColours(line []byte) []byte {
	plain, rest, hasSequence := bytes.Cut(line, []byte("\x1b["))
	for hasSequence {
		rest = bytes.TrimLeft(rest, "0123456789;?")
		var text []byte
		text, rest, hasSequence = bytes.Cut(rest[min(1, len(rest)):], []byte("\x1b["))
		plain = append(plain, text...)
	}
	return plain
}

// IsShellTrace reports whether a line without colours is a command that a shell has echoed under "set -x".
func IsShellTrace(line []byte) bool {
	command := bytes.TrimLeft(line, "+")
	return len(command) < len(line) && bytes.HasPrefix(command, []byte(" "))
}

// FindStep reports whether a line by itself looks like a training step. The step is 0 if the line does not show it.
func FindStep(line string) (step uint64, ok bool) {
	e := new(Scanner).parse(strings.ToLower(string(StripColours([]byte(line)))), false)
	if e.isEvaluation || !e.format.isKnown() && (e.kind == noCounter || e.lossKind == noLoss) {
		return 0, false
	}
	return (&series{last: e.counter}).shownStep(), true
}
