package drill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/jobselect"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

const (
	pollEvery = 500 * time.Millisecond
	// recentSave is the most work that a drill gives up, rather than wait for the next save.
	recentSave = 2 * time.Minute

	yes = apiv1.ProtectionCheck_ANSWER_YES
	no  = apiv1.ProtectionCheck_ANSWER_NO
)

// drill is one run of the command.
type drill struct {
	app         *cli.App
	isConfirmed bool
	isForced    bool
	patience    time.Duration

	api *client.Client
	id  uint32
	// job and saved are as last read. saved is what a restart would resume from, or nil.
	job   *apiv1.GetJobResponse
	saved *apiv1.ResumePoint
	// drilled has the numbers of the attempts that this run has disturbed.
	drilled []uint32
	// failedResume is the drill's own no about a resume. The job's answers lack it if the program never got to train.
	failedResume *apiv1.ProtectionCheck
}

// runRound causes one failure. It returns nil if the program has resumed.
func (d *drill) runRound(ctx context.Context, kind apiv1.Drill_Kind) error {
	say := func(format string, args ...any) {
		fmt.Fprintf(d.app.ProgressWriter(), "%s: %s\n", kindNames[kind], fmt.Sprintf(format, args...))
	}
	say("waiting for a verified checkpoint")
	explain := sync.OnceFunc(func() {
		if len(d.job.Job.Spec.Checkpoint.GetDirectories()) > 0 {
			say("still waiting; if the program has saved, muster checkpoint verify PATH says why that save is not complete; " +
				"if it finds none, describe the saves in a --policy file")
			return
		}
		say("still waiting; a save must stay unchanged for 15 s; "+
			"if muster checkpoint list %d shows none, give --checkpoint-dir", d.id)
	})
	began := clustertime.Now()
	err := d.await(ctx, "a verified checkpoint", func() (bool, error) {
		if jobreport.FindCheck(d.job.Protection, apiv1.ProtectionCheck_QUESTION_SAVES).GetAnswer() == no {
			return false, errors.New("the job has no recent checkpoint")
		}
		if clustertime.Now().Sub(began) > min(recentSave, d.patience)/2 && d.saved == nil {
			explain()
		}
		return d.hasSavedSince(began.Add(-recentSave)), nil
	})
	if err != nil {
		return err
	}
	if err := jobselect.CheckRestart(ctx, d.app, d.api.Plan(), d.id, d.isForced); err != nil {
		return err
	}
	number := d.job.Job.Status.Attempt
	if err := d.order(ctx, number, kind); err != nil {
		return err
	}
	d.drilled = append(d.drilled, number)
	if err := d.await(ctx, "the controllers", func() (bool, error) { return d.findAttempt(number).GetDrill() != nil, nil }); err != nil {
		return err
	}
	say("%s", d.findAttempt(number).Drill.Message)
	hasEnded := func() (bool, error) { return d.findAttempt(number).GetEndTime() != nil, nil }
	if err := d.await(ctx, "the program to exit, or its grace period to end", hasEnded); err != nil {
		return err
	}
	if err := d.await(ctx, "the program's first step or save", func() (bool, error) { return d.hasResumed(number) }); err != nil {
		return err
	}
	a := d.findAttempt(number)
	say("%s", a.Drill.Resume.Message)
	switch {
	case a.Drill.Resume.Answer != yes:
		d.failedResume = a.Drill.Resume
		return cmp.Or(d.checkAlive(), errors.New("the program was not seen to resume from its checkpoint"))
	case a.Failure != apiv1.FailureClass_FAILURE_CLASS_REQUEUED:
		return fmt.Errorf("something else has ended attempt %d (%s); repeat the drill", number, a.EndSentence)
	}
	return nil
}

func (d *drill) order(ctx context.Context, attempt uint32, kind apiv1.Drill_Kind) error {
	answer, err := d.api.Jobs().UpdateJob(ctx, &apiv1.UpdateJobRequest{
		RequestId: client.NewRequestID(), JobIds: []uint32{d.id}, Attempt: attempt,
		Change: &apiv1.UpdateJobRequest_Restart{Restart: &apiv1.RestartRequest{Drill: kind}},
	})
	if err != nil {
		return err
	}
	return d.app.ReportRefusals(answer.Refusals)
}

// hasSavedSince wants a save of the running attempt, because a program that still loads has no signal handlers.
func (d *drill) hasSavedSince(since time.Time) bool {
	a := d.findAttempt(d.job.Job.Status.Attempt)
	if a.GetState() != apiv1.AttemptState_ATTEMPT_STATE_RUNNING || d.saved.GetAttempt() != a.Number {
		return false
	}
	// A resume from the very first step that a program prints looks like a start from nothing.
	isTooEarly := a.Resume == nil && d.saved.Step > 0 && d.saved.Step <= a.FirstTrainingStep+1
	return !isTooEarly && d.saved.SaveTime.AsTime().After(since)
}

// hasResumed reports whether the controllers have judged the resume after a drilled attempt.
func (d *drill) hasResumed(drilled uint32) (bool, error) {
	if d.findAttempt(drilled).GetDrill().GetResume() != nil {
		return true, nil
	}
	for _, a := range d.job.Attempts {
		if a.Number > drilled && hasSavedWithoutSteps(a) {
			return false, errors.New("the program trains again, but neither its checkpoint nor its output has a step that " +
				"shows from where; read its output, or make it print global_step and repeat the drill")
		}
		if a.Number <= drilled || a.State != apiv1.AttemptState_ATTEMPT_STATE_ENDED {
			continue
		}
		switch a.Failure {
		case apiv1.FailureClass_FAILURE_CLASS_USER_CODE, apiv1.FailureClass_FAILURE_CLASS_OUT_OF_MEMORY,
			apiv1.FailureClass_FAILURE_CLASS_HANG:
			d.failedResume = &apiv1.ProtectionCheck{
				Question: apiv1.ProtectionCheck_QUESTION_RESUME, Answer: no,
				Message: fmt.Sprintf("attempt %d failed: %s", a.Number, cmp.Or(a.Diagnosis.GetCauseMessage(), a.EndSentence)),
				Remedy:  fmt.Sprintf("make the program start where it has saved before; muster postmortem %d shows its error", d.id),
			}
			return false, errors.New("the program fails when it restarts, and the job's rules for a real failure apply")
		}
	}
	return false, nil
}

// hasSavedWithoutSteps reports whether an attempt has got as far as a save, and nothing will tell whether it has resumed.
func hasSavedWithoutSteps(a *apiv1.Attempt) bool {
	return a.HasSaved && a.FirstTrainingStep == 0 && cmp.Or(a.LocalResume, a.Resume).GetStep() == 0
}

// await reads the job until isMet says yes or fails. It outlasts a failover.
func (d *drill) await(ctx context.Context, what string, isMet func() (bool, error)) error {
	timeout := time.After(d.patience)
	for {
		if err := d.refresh(ctx); err == nil {
			if isDone, err := isMet(); isDone || err != nil {
				return err
			}
			if err := d.checkAlive(); err != nil {
				return err
			}
		} else if ctx.Err() == nil && !cli.IsNoAnswer(err) {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("interrupted; a restart that has begun goes on, and muster show job %d has its result", d.id)
		case <-timeout:
			return fmt.Errorf("waited %v for %s; --wait allows more time", d.patience, what)
		case <-time.After(pollEvery):
		}
	}
}

func (d *drill) refresh(ctx context.Context) error {
	job, err := d.api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: d.id})
	if err != nil {
		return err
	}
	saves, err := d.api.Checkpoints().ListCheckpoints(ctx, &apiv1.ListCheckpointsRequest{JobId: d.id})
	if err != nil {
		return err
	}
	d.job, d.saved = job, nil
	if saves.Local != nil && saves.LocalSkipMessage == "" {
		d.saved = saves.Local
	} else if saves.Resume.GetVerdict() == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE {
		d.saved = checkpoint.Point(saves.Resume)
	}
	return nil
}

// checkAlive returns an error if the job will not train without a person.
func (d *drill) checkAlive() error {
	switch status := d.job.Job.Status; {
	case status.EndTime != nil:
		return fmt.Errorf("job %d has ended; a drill needs a job that runs for several more saves", d.id)
	case status.Held != 0:
		return fmt.Errorf("job %d waits: %s", d.id, cmp.Or(status.Sentence, "it is held; release it first"))
	}
	return nil
}

// findAttempt returns nil if the job has no such attempt.
func (d *drill) findAttempt(number uint32) *apiv1.Attempt {
	for _, a := range d.job.Attempts {
		if a.Number == number {
			return a
		}
	}
	return nil
}
