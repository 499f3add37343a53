package jobs

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/job/launch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// killByDefault makes the first bad exit end a job with GPUs on several nodes: its other tasks would wait for ever for the one that is gone.
func killByDefault(spec *apiv1.JobSpec) {
	spec.TaskOptions.KillOnBadExit = spec.Resources.NodesMin > 1 && submit.RequestsGPUs(spec.Resources)
}

// killAsTheSiteSays applies the setting kill_on_bad_exit.
func killAsTheSiteSays(ctx context.Context, c *client.Client, spec *apiv1.JobSpec) error {
	cluster, err := c.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	if cluster.GetConfiguration().GetSettings().GetKillOnBadExit() {
		spec.TaskOptions.KillOnBadExit = true
	}
	return err
}

// programs reads the programs of the ranks from a file.
func programs(spec *apiv1.JobSpec, path string) error {
	tasks, fixed := submit.RankCount(spec.Resources)
	if !fixed {
		return cli.Usagef("--multi-prog needs --tasks, to say how many ranks there are")
	}
	list, err := submit.Programs(path, tasks)
	if err != nil {
		return cli.Usagef("--multi-prog: %s", strings.TrimSuffix(err.Error(), "\n"))
	}
	spec.TaskOptions.Programs = list
	return nil
}

// attachTerminal gives rank 0 the user's terminal. Call stop at the end, whatever happens.
func attachTerminal(a *cli.App, spec *apiv1.JobSpec, o *launch.Options) (stop func()) {
	first := uint32(0)
	o.Terminal = launch.OpenTerminal(a.In)
	o.StdinRank, o.OnlyStdout, o.OnlyStderr, o.Label = 0, &first, &first, false
	t := spec.TaskOptions
	t.Pty, t.StdinAll, t.StdinRank, t.Label = true, false, 0, false
	t.PtyRows, t.PtyColumns = o.Terminal.Size()
	resized := make(chan os.Signal, 1) // the last size counts
	signal.Notify(resized, syscall.SIGWINCH)
	o.Resized = resized
	o.Started = func() {
		if err := o.Terminal.Raw(); err != nil {
			fmt.Fprintln(a.ErrOut, "muster run:", err)
		}
	}
	return func() { signal.Stop(resized); o.Terminal.Restore() }
}

// endAfterFirstTask makes the job end some time after its first task has.
func endAfterFirstTask(ctx context.Context, a *cli.App, c *client.Client, o *launch.Options, limit time.Duration) (stop func()) {
	if limit <= 0 {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	first := wake.NewSignal()
	o.FirstEnd = first.Notify
	go func() {
		defer close(done)
		for first.Wait(ctx) && wake.Sleep(ctx, limit) {
			fmt.Fprintf(a.ErrOut, "muster run: the first task ended %v ago: ending the others\n", limit)
			_, err := c.Jobs().CancelJobs(ctx, &apiv1.CancelJobsRequest{RequestId: client.NewRequestID(), Filter: &apiv1.JobFilter{JobIds: []uint32{o.Job}}})
			if err != nil && ctx.Err() == nil {
				fmt.Fprintf(a.ErrOut, "muster run: end job %d: %v\n", o.Job, err)
			}
		}
	}()
	return func() { cancel(); <-done }
}
