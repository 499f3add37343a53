package exits

import (
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// sourceVariable limits the choice of a source, so that tests can stand in for an older kernel.
const sourceVariable = "MUSTER_EXIT_SOURCE"

// The sources of exit statuses.
const (
	byPidfd     = "pidfd"
	byConnector = "connector"
)

// source is the way that this process has.
type source struct {
	name string
	// connector is nil unless it is that way.
	connector *connector
}

var chosenSource = sync.OnceValue(func() source { return chooseSource(os.Getenv(sourceVariable)) })

func chooseSource(only string) source {
	if (only == "" || only == byPidfd) && doesPidfdKeepStatus() {
		return source{name: byPidfd}
	}
	if only == "" || only == byConnector {
		if c, err := subscribe(); err == nil {
			return source{name: byConnector, connector: c}
		}
	}
	return source{}
}

// Source returns "pidfd" or "connector"; it is empty if the caller cannot learn exit statuses.
func Source() string { return chosenSource().name }

// Process is a process that is followed.
type Process struct {
	pid    int
	source source
	// pidfd is nil on a kernel without pidfds.
	pidfd *os.File
}

// Follow begins to follow a process, which must be closed afterwards.
func Follow(pid int) *Process { return chosenSource().follow(pid) }

func (s source) follow(pid int) *Process {
	s.connector.add(pid)
	return &Process{pid: pid, source: s, pidfd: openPidfd(pid)}
}

// Await blocks until the process has exited, and reports whether it has. It returns false when the Process is closed,
// and at once on a kernel before Linux 5.3.
func (p *Process) Await() bool { return p.pidfd != nil && awaitPidfd(p.pidfd) }

// Status returns how the process has ended. That may become known a moment after Await has returned.
func (p *Process) Status() (status unix.WaitStatus, isKnown bool) {
	if p.source.name == byPidfd && p.pidfd != nil {
		return readPidfd(p.pidfd)
	}
	return p.source.connector.find(p.pid)
}

// Close stops following the process.
func (p *Process) Close() {
	p.source.connector.remove(p.pid)
	if p.pidfd != nil {
		_ = p.pidfd.Close() // Nothing was written to it.
	}
}
