package usage

import (
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/node/internal/procowner"
)

// environ is the environment with which a process was started, separated by NUL.
type environ string

func readEnviron(pid int) environ { return environ(procowner.ReadFile(pid, "environ")) }

// lookup returns the value of a variable; empty if it is not set.
func (e environ) lookup(name string) string {
	prefix := name + "="
	for variable := range strings.SplitSeq(string(e), "\x00") {
		if value, ok := strings.CutPrefix(variable, prefix); ok {
			return value
		}
	}
	return ""
}

// readCounter returns the number after a label in a file of a process; 0 if it cannot be read.
func readCounter(pid int, file, label string) uint64 {
	for line := range strings.Lines(procowner.ReadFile(pid, file)) {
		fields := strings.Fields(line)
		if len(fields) < 2 || fields[0] != label {
			continue
		}
		if n, err := strconv.ParseUint(fields[1], 10, 64); err == nil {
			return n
		}
	}
	return 0
}
