package handover

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"testing"
)

// listen replaces the socket, as an agent of any release does.
func listen(t *testing.T, socket string) net.Listener {
	t.Helper()
	_ = os.Remove(socket) // there may be none
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket})
	if err != nil {
		t.Fatal(err)
	}
	listener.SetUnlinkOnClose(false)
	t.Cleanup(func() { _ = listener.Close() })
	return listener
}

// leaveDeadSocket returns the socket of an agent that has exited, alone in the working directory.
func leaveDeadSocket(t *testing.T) string {
	t.Helper()
	t.Chdir(t.TempDir()) // the absolute path may be too long for a socket
	const socket = "agent.sock"
	_ = listen(t, socket).Close()
	return socket
}

func yieldToListener(socket string) error {
	conn, err := net.Dial("unix", socket)
	if err != nil {
		return nil
	}
	return errors.Join(ErrKeeperNotNeeded, conn.Close())
}

func TestAKeeperRemovesTheSocketOfAnAgentThatHasExited(t *testing.T) {
	socket := leaveDeadSocket(t)
	for range 2 { // the second time there is no socket
		if err := vacateSocket(socket, yieldToListener); err != nil {
			t.Fatal(err)
		}
		if left, _ := filepath.Glob("*"); len(left) > 0 {
			t.Errorf("left behind: %v", left)
		}
	}
}

func TestAKeeperNeverTakesTheSocketOfAnOlderAgent(t *testing.T) {
	for name, startsAfterChecks := range map[string]int{"before the first check": 0, "after the first check": 1, "after the second check": 2} {
		t.Run(name, func(t *testing.T) {
			socket := leaveDeadSocket(t)
			checks := 0
			startAgentIfDue := func() {
				if checks == startsAfterChecks {
					listen(t, socket)
				}
				checks++
			}
			startAgentIfDue()
			err := vacateSocket(socket, func(path string) error {
				defer startAgentIfDue()
				return yieldToListener(path)
			})
			if startsAfterChecks < 2 && !errors.Is(err, ErrKeeperNotNeeded) {
				t.Errorf("the keeper goes on, with the error %v", err)
			}
			if yieldToListener(socket) == nil {
				t.Error("the agent has lost its socket")
			}
		})
	}
}
