package usage

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// readProcFile returns a file of a process; empty if the process is gone or is not the agent's to read.
func readProcFile(pid int, name string) string {
	data, _ := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), name))
	return string(data)
}

// environ is the environment with which a process was started, separated by NUL.
type environ string

func readEnviron(pid int) environ { return environ(readProcFile(pid, "environ")) }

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
	for line := range strings.Lines(readProcFile(pid, file)) {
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
