//go:build integration

package rootless

import (
	"testing"

	"golang.org/x/sys/unix"

	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

func TestAProgramInAContainerSavesAfterItsShellHasDied(t *testing.T) {
	n := newNode(t)
	const program = `sleep 999 & trap 'sleep 1; kill $! && echo saved; exit' TERM; sleep 0.2; echo ready; wait`
	s := n.start(n.plan(nil, "exec 2>/dev/null; ("+program+") | cat; echo next"))
	s.awaitOutput("ready")
	_, err := s.Deliver(s.ctx, &supervisorv1.Signal{Ordinal: 1, Signal: uint32(unix.SIGTERM), Tree: true})
	must(t, err)
	s.expect("0:15", "ready\nsaved\n")
}
