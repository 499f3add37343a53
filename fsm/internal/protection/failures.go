package protection

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file judges whether Muster would notice a hang, a NaN and a crash.

const (
	userCode         = apiv1.FailureClass_FAILURE_CLASS_USER_CODE
	autoResumeRemedy = "submit with --auto-resume"
)

func (e *evidence) checkHangs() *check {
	hang := e.job.Spec.Recovery.GetHang()
	switch {
	case hang == nil:
		return noWithRemedy("the job has no hang detection", autoResumeRemedy)
	case hang.NeedsTwoSignals && !policy.Acts(e.job.Spec, policy.Standstill):
		return e.notByPolicy(policy.Standstill)
	case !hang.NeedsTwoSignals && !policy.Acts(e.job.Spec, policy.Timeout):
		return e.notByPolicy(policy.Timeout)
	case hang.TimeoutS > 0:
		return yes("by its timeout of %v", seconds(int64(hang.TimeoutS)))
	case len(e.attempts) == 0:
		return notYetSeen()
	}
	a := e.attempts[0]
	// An automatic timeout needs a rhythm within the attempt, and saves give it none.
	hasRhythm := a.Progress.GetLastTime().GetSeconds() > a.Progress.GetFirstTime().GetSeconds()
	expectsSigns := hang.NeedsTwoSignals && a.Watch.GetMemory().GetStartupS() > 0
	reportsProgress := slices.ContainsFunc(e.attempts, func(a *apiv1.Attempt) bool { return a.Progress != nil })
	switch {
	case hasRhythm || expectsSigns && reportsProgress:
		return yes("by its reports of progress")
	case expectsSigns:
		return yes("only by its saves, which takes longer")
	case e.observedS(a) >= e.patienceS:
		return e.noneInOutput("no progress recognised", e.observedS(a))
	}
	return notYetSeen()
}

func (e *evidence) checkNaNs() *check {
	if spec := e.job.Spec; policy.Applies(spec) && !policy.Acts(spec, policy.NaNLoss) && !policy.Acts(spec, policy.NaNWeights) {
		return e.notByPolicy(policy.NaNLoss)
	}
	var blindS int64
	hasLoss := func(s *apiv1.ProgressSample) bool { return s.LossMicros != nil }
	answer := e.askNewest(func(a *apiv1.Attempt) *check {
		isSampled := func(c *apiv1.Checkpoint) bool {
			return c.Weights != apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_UNSPECIFIED && ledger.IsSavedBy(a, c)
		}
		switch blindS += e.observedS(a); {
		case e.readsOutput() && (a.FiniteLoss != nil || slices.ContainsFunc(a.Samples, hasLoss)):
			return yes("by the loss in its output")
		case slices.ContainsFunc(e.ledger, isSampled) && checkpoint.IsFound(e.ledger) && e.view.Level() < level.SoundResumes:
			return yes("only in the weights that it saves; without --checkpoint-dir, a NaN there only warns")
		case slices.ContainsFunc(e.ledger, isSampled):
			return yes("only in the weights that it saves")
		case blindS >= 2*e.patienceS: // The first save may take as long.
			return e.noneInOutput("no loss recognised and no weights sampled", blindS)
		}
		return nil
	})
	mayFindWeights := policy.Applies(e.job.Spec) || len(e.job.Spec.Checkpoint.GetDirectories()) > 0
	if answer.Answer != apiv1.ProtectionCheck_ANSWER_YES && !e.readsOutput() && !mayFindWeights {
		return noWithRemedy("Muster does not read its output", autoResumeRemedy)
	}
	return answer
}

func (e *evidence) notByPolicy(kind apiv1.FindingKind) *check {
	if policy.Observes(e.job.Spec) {
		return noWithRemedy("the job only observes", fmt.Sprintf("run: muster policy set %d --act", e.job.Id))
	}
	return noWithRemedy("its policy does not act on "+policy.RowOf(kind).Name, fmt.Sprintf("see: muster policy show %d", e.job.Id))
}

// noneInOutput blames the program only if Muster reads what it prints.
func (e *evidence) noneInOutput(lack string, forS int64) *check {
	c := no("%s in %v", lack, seconds(forS))
	if pattern := e.job.Spec.Recovery.GetHang().GetProgressPattern(); !e.readsOutput() || pattern != "" && pattern != "auto" {
		c.Remedy = "give --progress-pattern=auto, or a pattern whose groups step and loss match the output"
	}
	return c
}

func (e *evidence) checkCrash() *check {
	spec := e.job.Spec
	rule := diagnosis.RuleFor(spec, e.view.Settings(), userCode)
	switch {
	case !isRestart(rule.Action) && policy.Applies(spec) && !policy.Acts(spec, policy.Crash):
		return e.notByPolicy(policy.Crash)
	case !isRestart(rule.Action) && !policy.Acts(spec, policy.Crash):
		return noWithRemedy("the job has no rule that restarts it after every crash", autoResumeRemedy)
	case !isRestart(rule.Action):
		return noWithRemedy("its rule for user-code stops it", "give --on-failure=user-code:in-place")
	case rule.Tries > 0 && diagnosis.UsedTries(e.job.Status, userCode) >= rule.Tries:
		return noWithRemedy(fmt.Sprintf("its rule for user-code has no tries left of %d", rule.Tries), "allow more with --on-failure")
	}
	return e.askNewest(e.judgeCrash)
}

func (e *evidence) judgeCrash(a *apiv1.Attempt) *check {
	if c := a.Drill.GetCrash(); c != nil {
		return proto.CloneOf(c)
	}
	// Where steps decide the outcome, a failed last step of a completed job was not its training.
	hasIgnoredStep := hasWarning(a, apiv1.AttemptWarning_KIND_FAILED_STEP) && !scripts.DecidesOutcome(e.job.Spec)
	if hasIgnoredStep || hasWarning(a, apiv1.AttemptWarning_KIND_UNCAUGHT_ERROR) {
		return noWithRemedy("the script exited with 0 after a crash", "begin the script with: set -eo pipefail")
	}
	// After bad output Muster itself ends the attempt, which does not show that the script passes a failure on.
	hasCrashed := (a.Failure == userCode || a.Diagnosis.GetSymptom() == userCode) && a.BadOutput == nil
	if hasCrashed && hasTrained(a) && isRestart(a.Action) && e.findNext(a) != nil {
		return yes("it restarted after the crash of attempt %d", a.Number)
	}
	return nil
}

func isRestart(action apiv1.RecoveryAction) bool {
	return action >= apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE
}
