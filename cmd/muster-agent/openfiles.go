package main

import (
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
)

const (
	// wantedOpenFiles is the soft limit of muster-agent.service. The hard limit may be a billion, which would stall the programs
	// that close every possible descriptor.
	wantedOpenFiles = 131072
	// fewestOpenFiles is the limit below which NCCL's sockets and a data loader's shared memory are likely to run out.
	fewestOpenFiles = 8192
)

// raiseOpenFiles lifts the soft limit on open files that tasks inherit, as far as the hard limit allows. containerd 2 and login
// shells leave it at 1,024. A higher limit stays.
func raiseOpenFiles() {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return
	}
	limit.Cur = min(wantedOpenFiles, limit.Max)
	if inherited, err := readInheritedOpenFiles(); err == nil && inherited < limit.Cur {
		// This call also stops Go from restoring the original limit in children.
		_ = syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit) // always allowed
	}
}

// readInheritedOpenFiles asks a child, because a Go program raises its own soft limit at its start and hides the original one.
func readInheritedOpenFiles() (uint64, error) {
	output, err := exec.Command("/bin/sh", "-c", "ulimit -Sn").Output()
	if err != nil {
		return 0, err
	}
	return strconv.ParseUint(strings.TrimSpace(string(output)), 10, 64)
}

func findOpenFilesLimitation() string {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil || limit.Max >= fewestOpenFiles {
		return ""
	}
	return fmt.Sprintf("tasks can open only %d files, so NCCL and data loaders may fail; raise the hard limit with LimitNOFILE in "+
		"the unit of the agent or of its container runtime", limit.Max)
}
