package testbed

import (
	"fmt"
	"os"
	"slices"
	"strings"
)

// Runs reports whether the command line of a process on the host contains the text. Spaces separate the arguments.
func (h *Host) Runs(text string) bool {
	pids, err := h.cgroup.PIDs()
	return err == nil && slices.ContainsFunc(pids, func(pid int) bool {
		commandLine, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)) // empty if the process is gone
		return strings.Contains(strings.ReplaceAll(string(commandLine), "\x00", " "), text)
	})
}
