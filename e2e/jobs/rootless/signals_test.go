//go:build integration

package rootless

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestAProgramInAContainerSavesAfterItsShellHasDied(t *testing.T) {
	n := newNode(t)
	const program = `sleep 999 & trap 'sleep 1; kill $! && echo saved; exit' TERM; sleep 0.2; echo ready; wait`
	s := n.start(n.plan(nil, "exec 2>/dev/null; ("+program+") | cat; echo next"))
	s.awaitOutput("ready")
	_, err := s.Signal(s.ctx, 1, uint32(unix.SIGTERM), true)
	must(t, err)
	s.expect("0:15", "ready\nsaved\n")
}
