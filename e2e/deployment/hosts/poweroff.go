package hosts

import "testing"

// PowerOff kills all processes of the loopback host whose files are under root. It is for hosts that no Site has made.
func PowerOff(t testing.TB, root string) {
	t.Helper()
	killProcessesOf(t, root)
}
