package personal

import (
	"context"
	"errors"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/cmd/internal/host/hostrun"
	"github.com/muster-hpc/muster/ops/procstat"
	"github.com/muster-hpc/muster/ops/wake"
)

// runAsSubreaper keeps orphans among this process's descendants, where Slurm and killOthers find them.
func runAsSubreaper(ctx context.Context) (exitCode int, _ error) {
	if err := errors.Join(unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0), os.Setenv(reaperVariable, "1")); err != nil {
		return 0, err
	}
	defer killOthers(os.Getpid())
	return hostrun.RunAsReaper(ctx)
}

// killOthers kills the descendants of the subreaper, but not the caller. Each round makes the next generation its children.
func killOthers(reaper int) {
	const patience = 10 * time.Second // A process in an uninterruptible call is left to Slurm.
	for began, found := time.Now(), true; found && time.Since(began) < patience; time.Sleep(pollInterval / 5) {
		found = false
		all, _ := procstat.All()
		for _, p := range all {
			if p.Parent == reaper && p.PID != os.Getpid() && p.Alive() {
				found = true
				_ = syscall.Kill(p.PID, syscall.SIGKILL) // It may have exited.
			}
		}
	}
}

// outlastTermination lets the jobs use the time between Slurm's SIGTERM and its SIGKILL. The coordinator may not survive the first, so
// the members with a controller give the notice.
func (m *member) outlastTermination(hasController bool) error {
	m.tell(report{IsEnding: true})
	api, err := m.connect(m.alive)
	if err != nil {
		return err
	}
	defer api.Close()
	watched := []string{m.name}
	if hasController {
		watched = nil
		left, _ := askTimeLeft(m.alive, m.plan.SlurmJob)
		if left > maxGraceTime { // The signal has another cause.
			left = 0
		}
		if err := giveNotice(m.alive, api, left); err != nil {
			return err
		}
	}
	select {
	case <-m.orders:
	case <-m.alive.Done():
		return context.Cause(m.alive)
	}
	ctx, cancel := context.WithTimeout(m.alive, killWait)
	defer cancel()
	awaitEmptyNodes(ctx, api, watched)
	if hasController { // The other members are still asking.
		wake.Sleep(ctx, 2*nodePollInterval)
	}
	return nil
}
