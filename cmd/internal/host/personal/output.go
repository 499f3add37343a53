package personal

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"
	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/cmd/internal/job/joblogs"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/proto/filepattern"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// outputTimeout is the time that the rest of the output gets.
const outputTimeout = 5 * time.Second

// outputCopier copies the output of the script's jobs to that of the allocation.
type outputCopier struct {
	api         *client.Client
	stdout      io.Writer
	isFinishing atomic.Bool
	running     sync.WaitGroup
}

// follow copies from an attempt on, until ctx ends. With onlyNew it leaves out what the job's files have already.
func (o *outputCopier) follow(ctx context.Context, job *apiv1.Job, attempt uint32, onlyNew bool) {
	printer := &joblogs.Printer{
		Logs: o.api.Logs(), Job: job.Id, Step: record.BatchStep, Truncates: job.Spec.OpenTruncate, Stdout: o.stdout, Stderr: os.Stderr,
	}
	for _, path := range outputFiles(job) {
		if file, err := os.Stat(path); err == nil && onlyNew {
			printer.Skip(path, uint64(file.Size()))
		}
	}
	o.running.Go(func() {
		for ; o.awaitAttempt(ctx, job.Id, attempt); attempt++ {
			err := printer.Follow(ctx, attempt)
			for connect.CodeOf(err) == connect.CodeUnavailable && wake.Sleep(ctx, time.Second) {
				err = printer.Follow(ctx, attempt)
			}
			neverRan := errors.Is(err, joblogs.ErrNotStarted) || errdetail.Reason(err) == "STEP_UNKNOWN"
			if err != nil && !neverRan && ctx.Err() == nil {
				say("further output is only in %s: %s", outputFiles(job)[0], errdetail.Sentence(err))
			}
		}
	})
}

func (o *outputCopier) awaitAttempt(ctx context.Context, job, attempt uint32) (hasBegun bool) {
	for {
		isLastLook := o.isFinishing.Load()
		answer, _ := o.api.Wait().WaitJob(ctx, &apiv1.WaitJobRequest{JobId: job, TimeoutS: new(uint32(0))})
		if answer.GetJob().GetStatus().GetAttempt() >= attempt {
			return true
		}
		if isLastLook || answer.GetEnded() || !wake.Sleep(ctx, 4*pollInterval) {
			return false
		}
	}
}

// finish waits for the rest of the output. cancel ends the context of follow.
func (o *outputCopier) finish(cancel context.CancelFunc) {
	o.isFinishing.Store(true)
	defer time.AfterFunc(outputTimeout, cancel).Stop()
	o.running.Wait()
}

// outputFiles returns the file of a job's standard output, and that of its standard error if it is another.
func outputFiles(job *apiv1.Job) []string {
	values := filepattern.Values{
		JobID: job.Id, JobName: job.Spec.Name, User: job.Owner.GetUser(), IsBatchStep: true, Restarts: job.Status.Restarts,
	}
	stdout := cmp.Or(job.Spec.StdoutPath, filepath.Join(job.Spec.WorkDir, "slurm-%j.out"))
	return slices.Compact([]string{values.Expand(stdout), values.Expand(cmp.Or(job.Spec.StderrPath, stdout))})
}

// findOwnOutput returns the file to which this process's messages go, or "" if that is a terminal or a pipe.
func findOwnOutput() string {
	path, _ := os.Readlink("/proc/self/fd/2")
	if file, err := os.Stat(path); err != nil || !file.Mode().IsRegular() {
		return ""
	}
	return path
}

// takeOverOutput sends a member's messages straight to the allocation's output file. They usually pass through srun,
// which dies with the coordinator.
func takeOverOutput(path string) {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return // There is no place to say so.
	}
	defer file.Close()
	_ = unix.Dup3(int(file.Fd()), unix.Stderr, 0)
}
