package personal

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// maxStalledAllocations is how many allocations in a row may end without progress before no other is asked for.
const maxStalledAllocations = 3

// scriptRun is the part of the record with which the next allocation continues the script.
type scriptRun struct {
	// Job is the last job of the script, and Args are the arguments that the script got.
	Job  uint32   `json:"job"`
	Args []string `json:"args"`
	// IsSuccessor says that the script has submitted that job itself, with options of its own.
	IsSuccessor bool `json:"is_successor,omitzero"`
	// IsUnfinished is set until that job and all others have ended. ExitCode is set once that job has.
	IsUnfinished bool `json:"is_unfinished,omitzero"`
	ExitCode     *int `json:"exit_code,omitzero"`
	// Progress is as of the end of the last allocation. Stalled counts the allocations in a row that made none.
	Progress progress `json:"progress,omitzero"`
	Stalled  int      `json:"stalled,omitzero"`
}

// progress is zero for a job that shows Muster neither checkpoints nor training steps.
type progress struct {
	// Saved is the step of the checkpoint that was recorded last, and Began the first step of the last attempt.
	Saved uint64 `json:"saved"`
	Began uint64 `json:"began"`
}

// countStall goes by the time that jobs have run only if there is no better sign.
func (r *scriptRun) countStall(now progress, hasRunLong bool) {
	hasAdvanced := now != r.Progress
	if now == (progress{}) {
		hasAdvanced = hasRunLong
	}
	r.Progress = now
	if r.Stalled++; hasAdvanced {
		r.Stalled = 0
	}
}

// judgeFailedStart asks for another allocation if the run has worked in an earlier one, so that the nodes are the likely cause.
func (r *scriptRun) judgeFailedStart(interrupted context.Context, failure error) (exitCode int, _ error) {
	if r.Stalled++; !r.IsUnfinished || r.Stalled >= maxStalledAllocations || interrupted.Err() != nil {
		return 0, failure
	}
	say("%v; another allocation may continue the run", failure)
	return ExitUnfinished, nil
}

func (c *coordinator) readProgress(ctx context.Context) progress {
	if c.record.ExitCode != nil {
		return progress{}
	}
	ctx, cancel := context.WithTimeout(ctx, shutdownTime/4)
	defer cancel()
	_, attempt, _ := c.findJob(ctx, c.record.Job) // Without an answer the time counts.
	ledger, _ := c.api.Checkpoints().ListCheckpoints(ctx, &apiv1.ListCheckpointsRequest{JobId: c.record.Job})
	now := progress{Began: attempt.GetFirstTrainingStep()}
	if entries := ledger.GetCheckpoints(); len(entries) > 0 {
		now.Saved = entries[len(entries)-1].Step
	}
	return now
}

// closeLastAllocation runs before nodes join. It keeps the script's job from starting with its old script and limit.
func (c *coordinator) closeLastAllocation(ctx context.Context) error {
	if job, _, _ := c.findJob(ctx, c.record.Job); isRunning(job) && job.Spec.Array == "" {
		_ = c.requeueHeld(ctx) // Otherwise the fence requeues the job, but blames all its nodes.
	}
	if err := forgetNodes(ctx, c.api); err != nil {
		return err
	}
	job, attempt, err := c.findJob(ctx, c.record.Job)
	if err != nil || job == nil || c.record.ExitCode != nil {
		return err
	}
	queue, err := c.listJobs(ctx)
	if err != nil {
		return err
	}
	if heir := findHeir(job, attempt.GetNotice(), queue); heir != nil {
		if err := errors.Join(c.cancelJobs(ctx, job.Id), c.adopt(heir)); err != nil {
			return err
		}
		job = heir
	}
	if !isPending(job) {
		return nil
	}
	return c.holdJob(ctx, true)
}

// adopt makes the next link of a chain the script's job.
func (c *coordinator) adopt(successor *apiv1.Job) error {
	say("job %d continues the chain of job %d", successor.Id, c.record.Job)
	c.record.Job, c.record.IsSuccessor, c.record.ExitCode = successor.Id, true, nil
	return c.dir.writeRecord(c.record)
}

// continueJob keeps the id of the last job, which may be nil, because programs name their directories after it. It
// returns the changes that bring the job up to date, or nil if the script needs a new job.
func (c *coordinator) continueJob(ctx context.Context, last *apiv1.Job, spec *apiv1.JobSpec) (*apiv1.RestartRequest, error) {
	changes := &apiv1.RestartRequest{}
	switch {
	case c.record.ExitCode != nil:
		say("job %d has ended; continuing the jobs that followed it", c.record.Job)
		return changes, nil
	case last == nil || !last.Spec.Requeue || last.Spec.Array != spec.Array:
		return nil, nil
	case last.Spec.Array != "":
		say("continuing the unfinished elements of job %d", last.Id)
		return changes, nil
	case !isPending(last): // The script has left on its notice, or on Slurm's SIGTERM.
		if err := c.requeueHeld(ctx); err != nil {
			say("job %d cannot be continued: %s", last.Id, errdetail.Sentence(err))
			return nil, nil
		}
	}
	if !c.record.IsSuccessor {
		var err error
		if changes, err = c.compareScript(ctx, last.Spec, spec); changes == nil || err != nil {
			return nil, err
		}
	}
	if c.hasNeverSaved(ctx, last.Id) {
		say(noCheckpoint, last.Id)
	}
	say("the script is job %d again; to start afresh, use another --dir", last.Id)
	return changes, nil
}

// compareScript submits the script as a job that never runs. That applies all defaults and checks of sbatch and the
// controllers, and stores the script and its environment.
func (c *coordinator) compareScript(ctx context.Context, old, spec *apiv1.JobSpec) (*apiv1.RestartRequest, error) {
	id, err := c.submitHeld(ctx, spec, fmt.Sprintf("--comment=the current script for job %d", c.record.Job))
	if err != nil {
		return nil, err
	}
	template, _, err := c.findJob(ctx, id)
	if err := errors.Join(err, c.cancelJobs(ctx, id)); err != nil {
		return nil, err
	}
	now := template.Spec
	if !proto.Equal(fixedOptions(old), fixedOptions(now)) {
		say("the script has other options than job %d, such as its output, directory or signal, so it gets a new id", c.record.Job)
		return nil, nil
	}
	changes := &apiv1.RestartRequest{
		Recovery: now.Recovery, Checkpoint: now.Checkpoint, AutomaticRecovery: now.AutomaticRecovery, Reason: "a new Slurm allocation",
	}
	if now.ScriptBlob != old.ScriptBlob {
		changes.ScriptBlob = now.ScriptBlob
	}
	if now.EnvironmentBlob != old.EnvironmentBlob {
		changes.EnvironmentBlob = now.EnvironmentBlob
	}
	if proto.Equal(now.Recovery, old.Recovery) {
		changes.Recovery = nil
	}
	if proto.Equal(now.Resources, old.Resources) {
		return changes, nil
	}
	resize := &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Resources{Resources: now.Resources}}
	if err := c.updateJob(ctx, resize); err != nil {
		say("job %d cannot take the script's resources, so the script gets a new id: %s", c.record.Job, errdetail.Sentence(err))
		return nil, nil
	}
	return changes, nil
}

// fixedOptions returns the options that affect a run and that a restart cannot change.
func fixedOptions(s *apiv1.JobSpec) *apiv1.JobSpec {
	return &apiv1.JobSpec{
		Name: s.Name, WorkDir: s.WorkDir, StdinPath: s.StdinPath, StdoutPath: s.StdoutPath, StderrPath: s.StderrPath,
		OpenTruncate: s.OpenTruncate, WarnSignal: s.WarnSignal, NoKill: s.NoKill, Requeue: s.Requeue, Roles: s.Roles,
		TaskOptions: &apiv1.TaskOptions{Container: s.TaskOptions.GetContainer()},
		Recovery:    &apiv1.RecoveryPolicy{GroupSize: s.Recovery.GetGroupSize(), Elastic: s.Recovery.GetElastic()},
		Evaluation: &apiv1.EvaluationOptions{
			Every: s.Evaluation.GetEvery(), Backlog: s.Evaluation.GetBacklog(),
			Job: &apiv1.JobSpec{ScriptBlob: s.Evaluation.GetJob().GetScriptBlob()}, // Its environment differs in every allocation.
		},
	}
}
