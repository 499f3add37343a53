package personal

import (
	"cmp"
	"context"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

const (
	// exitCancelled is that of a process that SIGTERM has ended.
	exitCancelled = 128 + int(syscall.SIGTERM)
	// longRun is the time after which a job without signs of progress is taken to have made some.
	longRun = 10 * time.Minute
)

// outcome is how the work of an allocation has ended.
type outcome struct {
	exitCode int
	err      error
}

// serve runs the script's job, a shell or nothing. spec is nil without a script.
func (c *coordinator) serve(interrupted context.Context, spec *apiv1.JobSpec) (exitCode int, _ error) {
	say("the cluster runs on %s; reach it with: muster attach %s", notation.Fold(c.usable), c.dir)
	c.record.Output, c.record.LocalDir = findOwnOutput(), c.localDir
	c.running.Go(func() { relaySignals(c.alive, func(number uint32) { signalJobs(c.alive, c.api, number, true) }) })
	return c.oversee(interrupted, func(ctx context.Context, w *watcher) error {
		if spec == nil {
			return c.dir.writeRecord(c.record)
		}
		return w.startScript(ctx, spec)
	})
}

func (c *coordinator) hasScript() bool { return len(c.options.Sbatch) > 0 }

// oversee calls begin, waits for the work, and gives the jobs notice if the allocation ends first.
func (c *coordinator) oversee(interrupted context.Context, begin func(context.Context, *watcher) error) (exitCode int, _ error) {
	ctx, cancel := context.WithCancel(c.alive)
	defer cancel()
	w := &watcher{
		coordinator: c, reporter: startReporter(ctx), began: time.Now(), lastRan: time.Now(),
		output: outputCopier{api: c.api, stdout: os.Stdout},
		limit:  timeLimit{slurmJob: c.allocation.job, notice: c.options.Notice},
	}
	go c.dir.watchStorage(ctx) // Nothing waits for it, because it may hang.
	w.limit.refresh(ctx)
	w.reporter.set(time.Now(), "waiting for the controllers to take the script")
	if err := begin(ctx, w); err != nil {
		return 0, err
	}
	w.reporter.set(time.Now(), "")
	defer w.output.finish(cancel)

	o, left := w.awaitWork(ctx, interrupted)
	w.reporter.set(time.Now(), "")
	if o.err != nil {
		return 0, o.err
	}
	if isFinished := c.hasScript() && !c.record.IsUnfinished; !isFinished {
		noticed := time.Now()
		w.vacate(ctx, left)
		if o.exitCode != ExitUnfinished {
			return o.exitCode, nil
		}
		if !w.hasFinishedSince(ctx, noticed) {
			return w.decideContinuation(ctx), nil
		}
	}
	if *c.record.ExitCode == ExitUnfinished {
		say("the script has exited with %d, which would ask for another allocation; passing on 1", ExitUnfinished)
		return 1, nil
	}
	return *c.record.ExitCode, nil
}

// hasFinishedSince reports whether the work was completed in spite of the notice. The controllers requeue a job that a
// signal has interrupted. One that has read the notice itself shows that only by saving.
func (w *watcher) hasFinishedSince(ctx context.Context, noticed time.Time) bool {
	if !w.hasScript() || w.isEnding() || w.hasLostMajority() {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, shutdownTime/4)
	defer cancel()
	if w.record.ExitCode == nil {
		job, _, _ := w.findJob(ctx, w.record.Job)
		ledger, err := w.api.Checkpoints().ListCheckpoints(ctx, &apiv1.ListCheckpointsRequest{JobId: w.record.Job})
		isNew := func(entry *apiv1.Checkpoint) bool { return entry.CommitTime.AsTime().After(noticed) }
		isCompleted := job.GetStatus().GetState() == apiv1.JobState_JOB_STATE_COMPLETED
		if err != nil || !isCompleted || slices.ContainsFunc(ledger.Checkpoints, isNew) {
			return false
		}
	}
	return w.look(ctx, func(*apiv1.Job) {}) == nil && w.finishRun()
}

// awaitWork returns with the time that the jobs get to leave.
func (w *watcher) awaitWork(ctx, interrupted context.Context) (_ outcome, left time.Duration) {
	var running sync.WaitGroup
	defer running.Wait()
	working, stop := context.WithCancel(ctx)
	defer stop()
	finished, nearLimit := make(chan outcome, 1), make(chan struct{})
	if w.options.IsInteractive && !w.hasScript() {
		w.running.Go(func() { // The shell stays open while the jobs save.
			exitCode, err := w.runCommand(ctx, []string{cmp.Or(os.Getenv("SHELL"), "/bin/sh")})
			finished <- outcome{exitCode, err}
		})
	} else {
		running.Go(func() {
			exitCode, err := w.watch(working, func(job *apiv1.Job) { w.output.follow(ctx, job, 1, false) })
			finished <- outcome{exitCode, err}
		})
	}
	running.Go(func() {
		if w.limit.awaitNotice(working) {
			close(nearLimit)
		}
	})
	left = killWait
	select {
	case o := <-finished:
		return o, left
	case <-ctx.Done():
		return outcome{err: context.Cause(ctx)}, left
	case <-nearLimit:
		left = w.limit.left()
	case <-interrupted.Done():
		select { // If the signal is Slurm's, the members are about to say so, and give the notice themselves.
		case <-w.step.ending:
		case <-time.After(time.Second):
		}
	case <-w.step.ending:
	}
	say("the allocation ends, so the jobs get their notice")
	return outcome{exitCode: ExitUnfinished}, left
}

// isEnding reports whether Slurm has sent SIGTERM. Tasks may have got it too, so that a job's end does not show that its work is done.
func (c *coordinator) isEnding() bool { return wake.IsClosed(c.step.ending) }

// vacate gives the jobs notice, unless the members do, and waits until they have left the nodes. They stay in the
// queue. If that fails, the next allocation requeues them.
func (w *watcher) vacate(ctx context.Context, left time.Duration) {
	if w.hasLostMajority() {
		return
	}
	if w.isEnding() {
		left = askGraceTime(ctx, w.allocation.job)
	}
	ctx, cancel := context.WithTimeout(ctx, max(left, killWait)-shutdownTime/2)
	defer cancel()
	if !w.isEnding() {
		if err := giveNotice(ctx, w.api, left); err != nil {
			say("the jobs have got no notice: %s", errdetail.Sentence(err))
			return
		}
	}
	if w.limit.signalLead > 0 { // The notice brings the signal. The job's limit would repeat it during the save.
		job, _, _ := w.findJob(ctx, w.record.Job)
		w.alignTimeLimit(ctx, job, w.limit.signalLead)
	}
	awaitEmptyNodes(ctx, w.api, nil)
	if queue, err := w.listJobs(ctx); err == nil { // Scripts may have submitted jobs on their notice.
		w.queue = queue
	}
}

// isCancelled is false during a preemption's grace time, and after the time limit.
func isCancelled(ctx context.Context, slurmJob string) bool {
	state, err := describeJob(ctx, slurmJob, "%T %r")
	return err == nil && !strings.HasPrefix(state, "RUNNING ") && !strings.HasSuffix(state, " TimeLimit")
}

// decideContinuation returns ExitUnfinished unless another allocation is unwanted or would be wasted.
func (w *watcher) decideContinuation(ctx context.Context) (exitCode int) {
	if w.isEnding() && isCancelled(context.WithoutCancel(ctx), w.allocation.job) {
		say("Slurm has ended the allocation; the same command in another continues the run")
		return exitCancelled
	}
	isPreempted := w.isEnding() // That says nothing about the run.
	if w.hasScript() && !isPreempted {
		if w.isScriptHeld() {
			say("another allocation would not help %s", describeWait(w.queue[0]))
			return 1
		}
		hasRunLong := w.longestRun > min(longRun, time.Since(w.began)/4) || w.hasEndedJob
		if w.record.countStall(w.readProgress(ctx), hasRunLong); w.record.Stalled >= maxStalledAllocations {
			say("%d allocations in a row have made no progress, so the run stops; see: muster attach %s muster postmortem %d",
				w.record.Stalled, w.dir, w.record.Job)
			return 1
		}
	}
	say("the same command in another allocation continues the run")
	for _, job := range w.queue[:min(len(w.queue), maxNamed)] {
		say("job %d (%s) is carried over", job.Id, notation.Printable(job.Spec.Name))
	}
	return ExitUnfinished
}
