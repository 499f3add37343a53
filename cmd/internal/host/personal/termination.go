package personal

import (
	"context"
	"errors"
	"os"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/cmd/internal/host/hostrun"
	"github.com/muster-hpc/muster/ops/host/procstat"
	"github.com/muster-hpc/muster/ops/host/subprocess"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// lingerTime is how long the member of an empty node waits, so that the coordinator can read the last output.
const lingerTime = 2 * time.Second

// runAsSubreaper keeps orphans among this process's descendants, where Slurm and killOthers find them.
func runAsSubreaper(ctx context.Context) (exitCode int, _ error) {
	if err := errors.Join(unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0), os.Setenv(reaperVariable, "1")); err != nil {
		return 0, err
	}
	defer killOthers(os.Getpid())
	return hostrun.RunAsReaper(ctx, userSignals...)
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

// outlastTermination lets the jobs use the time between Slurm's SIGTERM and its SIGKILL. The coordinator may not
// survive the first, so the members with a controller give the notice.
func (m *member) outlastTermination(hasController bool) error {
	m.tell(report{IsEnding: true})
	left := askGraceTime(m.alive, m.plan.SlurmJob)
	ctx, cancel := context.WithTimeout(m.alive, left-shutdownTime/2) // The rest is for the cleanup.
	defer cancel()
	var outputs []string
	defer func() { m.tidyAfterCoordinator(outputs) }()
	api, err := m.connect(ctx)
	if err != nil {
		return err
	}
	defer api.Close()
	watched, linger := []string{m.name}, lingerTime
	if hasController {
		watched, linger = nil, lingerTime+2*nodePollInterval // The other members may still be asking.
		if err := giveNotice(ctx, api, left); err != nil {
			return err
		}
	}
	if run, _ := m.dir.readRecord(); m.name == m.plan.BatchHost && len(m.plan.Options.Sbatch) > 0 {
		if answer, err := api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: run.Job}); err == nil {
			outputs = outputFiles(answer.Job)
		}
	}
	awaitEmptyNodes(ctx, api, watched)
	wake.Sleep(ctx, linger)
	return nil
}

// askGraceTime returns the time from Slurm's SIGTERM to its SIGKILL.
func askGraceTime(ctx context.Context, slurmJob string) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, shutdownTime/2)
	defer cancel()
	left, _ := askTimeLeft(ctx, slurmJob)
	if left > maxGraceTime { // The signal has another cause.
		return killWait
	}
	return max(left, killWait)
}

// tidyAfterCoordinator does what a killed coordinator could not. Slurm kills it as soon as the outer script has died.
func (m *member) tidyAfterCoordinator(outputs []string) {
	const tailBytes = 2000
	run, err := m.dir.readRecord()
	if err != nil || m.name != m.plan.BatchHost || run.SlurmJob != m.plan.SlurmJob || !m.dir.isAbandoned() {
		return
	}
	takeOverOutput(run.Output)
	for _, path := range outputs {
		say("Slurm has ended the allocation; %s ends with:\n%s", path, strings.TrimSpace(subprocess.ReadFileTail(path, tailBytes)))
	}
	if err := os.RemoveAll(run.LocalDir); err != nil {
		say("%v", err)
	}
}
