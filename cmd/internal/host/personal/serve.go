package personal

import (
	"cmp"
	"context"
	"errors"
	"os"
	"time"

	"github.com/muster-hpc/muster/ops/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// Slurm is asked for the time limit, which may change, after a tenth of the time that is left, within these bounds.
const minLimitPoll, maxLimitPoll = 2 * time.Second, time.Minute

// outcome is how the work of an allocation has ended.
type outcome struct {
	exitCode int
	err      error
}

// serve runs the script's job, a shell or nothing. spec is nil without a script.
func (c *coordinator) serve(interrupted context.Context, spec *apiv1.JobSpec) (exitCode int, _ error) {
	say("the cluster runs on %s; reach it with: muster attach %s", notation.Fold(c.allocation.nodes), c.dir)
	if spec != nil {
		if err := c.submit(c.alive, spec); err != nil {
			return 0, err
		}
		defer c.passOnOutput(c.alive)()
	}
	return c.oversee(interrupted)
}

// work returns what ends the cluster before the allocation does, or nil.
func (c *coordinator) work() func(context.Context) (exitCode int, _ error) {
	switch {
	case len(c.options.Sbatch) > 0:
		return c.awaitJob
	case c.options.IsInteractive:
		return func(ctx context.Context) (int, error) {
			return c.runCommand(ctx, []string{cmp.Or(os.Getenv("SHELL"), "/bin/sh")})
		}
	}
	return nil
}

// oversee waits for the work, and gives the jobs notice if the allocation ends first.
func (c *coordinator) oversee(interrupted context.Context) (exitCode int, _ error) {
	ctx, cancel := context.WithCancel(c.alive)
	defer cancel()
	finished := make(chan outcome, 1)
	if work := c.work(); work != nil {
		c.running.Go(func() {
			exitCode, err := work(ctx)
			finished <- outcome{exitCode, err}
		})
	}
	nearLimit := make(chan time.Duration, 1)
	c.running.Go(func() { c.watchLimit(ctx, nearLimit) })

	left := killWait
	select {
	case o := <-finished:
		if !c.isEnding() {
			return o.exitCode, errors.Join(o.err, c.vacate(ctx, left))
		}
	case left = <-nearLimit:
	case <-interrupted.Done():
	case <-c.step.ending:
	case <-c.alive.Done():
		return 0, context.Cause(c.alive)
	}
	say("the allocation ends, so the jobs get their notice; run the same command in another to continue")
	return ExitUnfinished, c.vacate(ctx, left)
}

// isEnding reports whether Slurm has sent SIGTERM. Tasks may have got it too, so that a job's end does not show that its work is done.
func (c *coordinator) isEnding() bool {
	select {
	case <-c.step.ending:
		return true
	default:
		return false
	}
}

// vacate gives the jobs notice, unless the members do, and waits until they have left the nodes. The script's job is then cancelled, because
// the next allocation submits the script as it is by then.
func (c *coordinator) vacate(ctx context.Context, left time.Duration) error {
	if !c.isEnding() {
		if err := giveNotice(ctx, c.api, left); err != nil {
			return err
		}
	}
	awaitEmptyNodes(ctx, c.api, nil)
	if len(c.options.Sbatch) == 0 || ctx.Err() != nil {
		return nil
	}
	return c.cancelJob(ctx)
}

// watchLimit sends the time that is left once the notice is due, but not before half of the allocation is used.
func (c *coordinator) watchLimit(ctx context.Context, due chan<- time.Duration) {
	began := time.Now()
	end := began.Add(forever)
	for {
		if left, err := askTimeLeft(ctx, c.allocation.job); err == nil { // Otherwise the last answer stands.
			end = time.Now().Add(left)
		}
		untilNotice := time.Until(end) - min(c.options.Notice, end.Sub(began)/2)
		if untilNotice <= 0 {
			due <- time.Until(end)
			return
		}
		if !wake.Sleep(ctx, min(untilNotice, max(minLimitPoll, min(untilNotice/10, maxLimitPoll)))) {
			return
		}
	}
}
