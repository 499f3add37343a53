package cluster

import (
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
	"github.com/muster-hpc/muster/node/run/standby"
)

// Watchdog returns the process id of the watchdog of a busy node, which starts its lease keeper; 0 if the node has none.
func (c *Cluster) Watchdog(node string) int {
	c.t.Helper()
	file, err := os.Open(filepath.Join(standby.Dir(filepath.Join(c.Dir, node)), "lock"))
	if err != nil {
		return 0
	}
	defer file.Close()
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	fatal.On(c.t, unix.FcntlFlock(file.Fd(), unix.F_GETLK, &lock))
	if lock.Type == unix.F_UNLCK {
		return 0
	}
	return int(lock.Pid)
}

// Silence pauses the agent of a busy node and leaves it without a lease keeper. Its supervisors and tasks run on, and nobody hears of
// the node until `muster dev resume`.
func (c *Cluster) Silence(node string) {
	c.t.Helper()
	watchdog := 0
	c.Eventually(Slack(10*time.Second), node+" has a watchdog", func() bool {
		watchdog = c.Watchdog(node)
		return watchdog != 0
	})
	fatal.On(c.t, syscall.Kill(watchdog, syscall.SIGSTOP)) // a running agent would replace a dead one
	c.Dev("pause", node)
	fatal.On(c.t, syscall.Kill(watchdog, syscall.SIGKILL))
}

// KillTogether kills nodes so that they fall silent at the same moment. `muster dev kill` takes one after the other.
func (c *Cluster) KillTogether(nodes ...string) {
	c.t.Helper()
	var pids []int
	for _, p := range c.Status().Processes {
		if slices.Contains(nodes, p.Name) {
			pids = append(pids, c.Watchdog(p.Name), p.Pid)
		}
	}
	for _, pid := range pids {
		if pid != 0 {
			fatal.On(c.t, syscall.Kill(pid, syscall.SIGSTOP))
		}
	}
	for _, node := range nodes {
		c.Dev("kill", node)
	}
}
