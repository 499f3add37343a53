package judge

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

const outOfMemory = apiv1.FailureClass_FAILURE_CLASS_OUT_OF_MEMORY

// MayActEarly reports whether an attempt runs, and has had a failure that a verdict may act on before the script's end.
func MayActEarly(v *state.View, a *apiv1.Attempt) bool {
	mayHaveFailed := func(r *apiv1.TrainingProcess) bool {
		return r.EndTime != nil && (r.Exit == nil || r.Exit.Code+r.Exit.Signal != 0) || scripts.HasFailed(v.Step(a.JobId, a.Number, r.StepId))
	}
	return a.State == records.AttemptRunning && slices.ContainsFunc(a.TrainingProcesses, mayHaveFailed)
}

// Attempt returns the verdict on an attempt that awaits one. For one that runs on, it returns nil unless there is something to do.
func Attempt(v *state.View, a *apiv1.Attempt) *logv1.JudgeAttempt {
	spec := v.Job(a.JobId).Spec
	acts := func(kind apiv1.FindingKind) bool { return policy.Acts(spec, kind) }
	q := inquire(v, a, acts)
	c := &logv1.JudgeAttempt{
		JobId: a.JobId, Attempt: a.Number, Revision: a.Revision, LedgerRevision: v.LedgerRecord(a.JobId).GetRevision(),
		Verdict: q.summarize(), Divergences: q.listDivergences(), Steps: q.listSteps(),
	}
	switch r := findRule(q.facts, acts); {
	case a.State != records.AttemptRunning:
		c.StalePaths, c.Verdict.Rule = listPaths(q.listStaleSaves()), a.Verdict.GetRule()
		c.Verdict.HoldMessage = q.describeUnmovable()
	case !a.AwaitsVerdict && q.isWasting() && r.name == "crashed":
		q.follow(r, c)
		c.End.Message += ", and the script went on to a later stage"
	case !a.AwaitsVerdict && r.name == "crashed" && q.missesGroup():
		q.follow(r, c)
		c.End.Message += ", but its group exited with 0; with set -o pipefail, only that group would restart"
	case !a.AwaitsVerdict && len(c.Divergences) == 0:
		return nil
	case !a.AwaitsVerdict:
	case r.action != complete:
		q.follow(r, c)
	default: // Tell what a policy that acts would have done.
		watches := func(kind apiv1.FindingKind) bool { return policy.Watches(spec, kind) }
		would := inquire(v, a, watches)
		if r := findRule(would.facts, watches); r.action != complete && !acts(r.finding) {
			c.Finding = &apiv1.Finding{Kind: r.finding, Message: would.describeEnd(r).Message}
		}
		if message := q.describeTolerated(); message != "" {
			c.Warning = &apiv1.AttemptWarning{Kind: apiv1.AttemptWarning_KIND_FAILED_STEP, Message: "the script exited with 0, but " + message}
		}
	}
	return c
}

// describeTolerated returns a failure in spite of which the job completes; empty if there is none.
func (q *inquiry) describeTolerated() string {
	if len(q.givenUp) > 0 {
		first := q.givenUp[0].last()
		return fmt.Sprintf("%d of its trials kept failing, and were given up; the first was %s, at training step %d", len(q.givenUp),
			first.describe(), first.reached.GetLoggedStep())
	}
	if q.hasStray && !q.hasSuccessor {
		return q.strays[0].describe() + " has crashed; if it was a training, its result is missing"
	}
	return ""
}

func (p *process) describe() string {
	if p.step.Id != state.BatchStep {
		return fmt.Sprintf("step %d.%d", p.step.JobId, p.step.Id)
	}
	return fmt.Sprintf("process %d", p.record.GetPid())
}

// Abstain takes the place of a verdict that could not be reached. A person must then say whether the job is complete.
func Abstain(v *state.View, a *apiv1.Attempt) *logv1.JudgeAttempt {
	const cause = "its trainings could not be judged"
	return &logv1.JudgeAttempt{
		JobId: a.JobId, Attempt: a.Number, Revision: a.Revision, LedgerRevision: v.LedgerRecord(a.JobId).GetRevision(),
		Verdict: &apiv1.Verdict{HoldMessage: "held: " + cause + "; see muster doctor, then release or cancel the job"},
		End:     &logv1.JudgedEnd{Failure: records.ClassRequeued, Message: cause},
	}
}

// follow ends the attempt by a rule.
func (q *inquiry) follow(r rule, c *logv1.JudgeAttempt) {
	c.Verdict.Rule, c.End = r.name, q.describeEnd(r)
	c.Finding = &apiv1.Finding{Kind: r.finding, Message: c.End.Message}
	c.StalePaths, c.DivergedPaths = listPaths(q.listStaleSaves()), listPaths(q.closeCalls)
	if r.action == hold {
		c.Verdict.HoldMessage = fmt.Sprintf("held: %s; to run the script again, run: muster release %d%s", r.cause, q.a.JobId, q.hint())
	}
}

func (q *inquiry) hint() string {
	if len(q.trainings) > 1 && !trainings.HasSweep(q.v, q.a.JobId) {
		return trainings.SweepHint
	}
	return ""
}

func (q *inquiry) describeEnd(r rule) *logv1.JudgedEnd {
	end, p := &logv1.JudgedEnd{Failure: records.ClassUserCode, ExitCode: 1, Message: r.cause}, q.culprit
	switch {
	case r.action == resume:
		return q.describeInterruption()
	case r.finding == policy.NaNLoss && q.hasDiverged && !scripts.HasDroppedTrial(q.v, q.a):
		end.BadOutput = &apiv1.BadOutput{GoodStep: q.a.FiniteLoss.GetStep(), GoodTime: q.a.FiniteLoss.GetTime(), Message: r.cause}
	case r.cause != "":
	case p.ending.isTorn:
		end.Message = fmt.Sprintf("the script exited with 0, but its last save, of step %d, is torn", p.saves[len(p.saves)-1].Step)
	case !p.hasFailed():
		end.Message = fmt.Sprintf("its training stopped at step %d of %d, and its exit status is unknown", p.reached.GetStep(), p.reached.GetTotalSteps())
	default:
		end.Message, end.ExitCode, end.ExitSignal = p.describeFailure(), p.exit.Code, p.exit.Signal
		if q.a.AwaitsVerdict {
			end.Message += ", although the script exited with 0"
		}
		if q.a.AwaitsVerdict && !scripts.IsOtherError(p.exit) {
			end.Message += "; if it stops the training on purpose, use --step-failures=ignore"
		}
		if p.step.State == apiv1.StepState_STEP_STATE_OUT_OF_MEMORY {
			end.Failure = outOfMemory
		}
	}
	return end
}

func (p *process) describeFailure() string {
	switch {
	case scripts.HasFailed(p.step):
		return fmt.Sprintf("its training, step %d.%d, failed", p.step.JobId, p.step.Id)
	case p.exit.Signal != 0:
		return fmt.Sprintf("its training, process %d, was killed by signal %d", p.record.GetPid(), p.exit.Signal)
	}
	return fmt.Sprintf("its training, process %d, exited with code %d", p.record.GetPid(), p.exit.Code)
}

// describeInterruption requeues a job for a signal only while it gets further.
func (q *inquiry) describeInterruption() *logv1.JudgedEnd {
	exit, mayRequeue := scripts.DescribeExit(q.a), q.v.Job(q.a.JobId).Spec.Requeue && diagnosis.HasTrainedFurther(q.v, q.a)
	end := &logv1.JudgedEnd{Failure: records.ClassUserCode, Message: exit + " after a signal", IsRestart: mayRequeue}
	switch q.culprit.cue {
	case byNotice:
		return &logv1.JudgedEnd{Failure: records.ClassPreemption, Message: exit + " after a notice: " + q.a.Notice.Sentence}
	case byLimitSignal:
		// A rule that restarts the job has given it a notice, so this can only be the site's rule to fail.
		hasRule := slices.ContainsFunc(q.v.Settings().GetRecovery(), func(r *apiv1.RecoveryRule) bool { return r.Failure == records.ClassTimeLimit })
		end, mayRequeue = &logv1.JudgedEnd{Failure: records.ClassTimeLimit, Message: exit + " after the signal of its time limit"}, mayRequeue && !hasRule
	}
	if mayRequeue {
		end.Failure = records.ClassRequeued
	}
	return end
}

// isWasting reports whether a later stage has saved on an unfinished base. A process that only its saves show may have begun
// earlier than they do.
func (q *inquiry) isWasting() bool {
	return slices.ContainsFunc(q.latest, func(p *process) bool {
		return p.stale >= declared && len(p.saves) > 0 && !p.isGuessed()
	})
}

// listStaleSaves is the only way to the saves that a verdict sets aside for their base. It takes no inference.
func (q *inquiry) listStaleSaves() (stale []*apiv1.Checkpoint) {
	for _, p := range slices.Concat(q.trainings...) {
		if p.stale >= declared {
			stale = append(stale, p.saves...)
		}
	}
	return stale
}

// describeUnmovable returns the cause and the remedy if the restart may find a stale save, and no step would show that.
func (q *inquiry) describeUnmovable() string {
	const cause = "held: its script went on to a later stage although a training had not finished"
	job := q.a.JobId
	for _, p := range keep(slices.Concat(q.trainings...), func(p *process) bool { return p.stale >= declared && len(p.saves) > 0 }) {
		if last := p.saves[len(p.saves)-1]; last.FoundDirectory != "" && (p.attempt == q.a || !last.Pruned) {
			return fmt.Sprintf("%s, and Muster moves no files without --checkpoint-dir; run: muster restart %d --now %s "+
				"(to set that stage's saves aside)%s", cause, job, checkpoint.DeclaringOptions(q.v.Ledger(job)), q.hint())
		}
		// A program that keeps only one save here may have a backup or an upload of the one before.
		if kept := keep(p.saves, func(c *apiv1.Checkpoint) bool { return !c.Pruned }); len(kept) <= 1 && p.first == 0 && p.attempt == q.a {
			return fmt.Sprintf("%s; remove that stage's saves and their copies (muster checkpoint list %d shows them as skipped), "+
				"and run: muster release %[2]d%s", cause, job, q.hint())
		}
	}
	return ""
}

// listDivergences ties each failure in the output to the saves of its training.
func (q *inquiry) listDivergences() (all []*logv1.JudgedDivergence) {
	for _, t := range q.trainings {
		for _, p := range keep(t, func(p *process) bool { return p.attempt == q.a && p.hasDiverged() }) {
			// That a later process continues this one may be a guess.
			spoiled := training(keep(t, func(other *process) bool { return !p.precedes(other) || other.hasDiverged() }))
			isOwn := func(c *apiv1.Checkpoint) bool {
				mayBeMoved := c.FoundDirectory == "" || p.step.Divergence == nil // The other trials must not be held for it.
				return mayBeMoved && spoiled.savesWith(&process{directories: []uint64{checkpoint.HashDirectory(c.Path)}})
			}
			if bad := cmp.Or(p.step.Divergence, q.a.BadOutput); bad != nil {
				all = append(all, &logv1.JudgedDivergence{BadOutput: bad, Paths: listPaths(keep(q.v.Ledger(q.a.JobId), isOwn))})
			}
		}
	}
	return all
}

// listSteps returns the sruns that have trained.
func (q *inquiry) listSteps() (steps []*logv1.JudgedStep) {
	for _, t := range q.trainings {
		var directory uint64
		for _, p := range t {
			if len(p.directories) > 0 {
				directory = p.directories[len(p.directories)-1]
			}
			if p.attempt == q.a && p.step.Id != state.BatchStep {
				steps = append(steps, &logv1.JudgedStep{Id: p.step.Id, Directory: directory})
			}
		}
	}
	return steps
}

// summarize returns what the diagnosis and the next attempt need to know.
func (q *inquiry) summarize() *apiv1.Verdict {
	hasFinished := len(q.trainings) > 0 && len(q.open) == 0
	isSurelyOpen := func(t training) bool {
		return t.hasStepsLeft() || t.last().ending.grade != inferred || q.hasError(t.last())
	}
	s := &apiv1.Verdict{
		HasFinished: hasFinished && len(q.givenUp) == 0, HasGivenUp: hasFinished && len(q.givenUp) > 0,
		HasSeveral: len(q.trainings) > 1, SuccessorJobId: q.findSuccessor(),
	}
	if unsure := keep(q.trainings, training.isOpen); len(unsure) > 0 { // A restart without a step cannot tell a gate from an outage.
		s.HasFinished, s.MayHaveFinished = false, !slices.ContainsFunc(unsure, isSurelyOpen)
	}
	undone, failing := q.findUndone(), slices.IndexFunc(q.trainings, training.isOpen)
	for i, t := range q.trainings {
		s.ResumesFinished = s.ResumesFinished || t.savesWith(undone) && i != failing
		sharesStep := func(other training) bool { return other.hasSaved() && other.last().step == t.last().step }
		s.SharesStep = s.SharesStep || slices.ContainsFunc(q.trainings[:i], sharesStep)
		for _, p := range t {
			if p.attempt == q.a && p.hasDiverged() {
				s.DivergedDirectories = append(s.DivergedDirectories, p.directories...)
			}
		}
	}
	isOwnError := func(x *apiv1.TaskExit) bool { return !x.EndedBySupervisor && scripts.IsOtherError(x) }
	if p := q.culprit; p != nil && scripts.HasFailed(p.step) {
		s.CrashedStepId = new(p.step.Id)
	} else if last := records.LastWorkStep(q.v, q.a.JobId, q.a.Number); slices.ContainsFunc(last.GetExits(), isOwnError) {
		s.CrashedStepId = new(last.Id)
	}
	return s
}

// findUndone returns a stand-in with the directories that a fall back to an older save would affect.
func (q *inquiry) findUndone() *process {
	undone := &process{directories: []uint64{checkpoint.HashDirectory(q.a.Resume.GetPath())}}
	candidates := checkpoint.Candidates(q.v.Ledger(q.a.JobId), q.v.Job(q.a.JobId).Spec.Checkpoint)
	older := slices.IndexFunc(candidates, func(c *apiv1.Checkpoint) bool { return c.Step < q.a.Resume.GetStep() })
	for _, c := range candidates[:older+1] {
		undone.takeDirectory(checkpoint.HashDirectory(c.Path))
	}
	return undone
}

func listPaths(saves []*apiv1.Checkpoint) (paths []string) {
	for _, c := range saves {
		paths = append(paths, c.Path)
	}
	return paths
}
