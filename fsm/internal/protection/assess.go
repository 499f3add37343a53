package protection

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm/internal/silence"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

type (
	check    = apiv1.ProtectionCheck
	question = apiv1.ProtectionCheck_Question
)

const (
	saves  = apiv1.ProtectionCheck_QUESTION_SAVES
	resume = apiv1.ProtectionCheck_QUESTION_RESUME
	hangs  = apiv1.ProtectionCheck_QUESTION_HANGS
	nans   = apiv1.ProtectionCheck_QUESTION_NANS
	crash  = apiv1.ProtectionCheck_QUESTION_CRASH
	notice = apiv1.ProtectionCheck_QUESTION_NOTICE
)

// Assess returns what a job would survive; nil if it asks for no recovery and shows no training.
func Assess(v *state.View, job *apiv1.Job) *apiv1.Protection {
	asksForRecovery := job.Spec.Recovery.GetHang() != nil || len(job.Spec.Checkpoint.GetDirectories()) > 0
	showsTraining := len(v.Ledger(job.Id)) > 0 || v.Attempt(job.Id, job.Status.Attempt).GetProgress() != nil
	if v.Level() < level.ObservedProtection || !asksForRecovery && !showsTraining {
		return nil
	}
	e := gatherEvidence(v, job)
	p := &apiv1.Protection{Checks: e.answerAll()}
	if len(e.attempts) == 0 {
		return p
	}
	last := e.attempts[0]
	p.Step = last.Progress.GetStep()
	if last.Watch != nil {
		p.Step = last.Watch.Step
	}
	for _, sample := range last.Samples {
		p.LossMicros = cmp.Or(sample.LossMicros, p.LossMicros)
	}
	if last.Watch.GetFirstSignTime() != nil && !silence.IsSilent(last.Watch) {
		p.StepUs = recentStepUs(last.Watch.Memory.GetRate())
	}
	return p
}

func (e *evidence) answerAll() []*check {
	checks := []*check{e.checkSaves(), e.checkResume(), e.checkHangs(), e.checkNaNs(), e.checkCrash(), e.checkNotice()}
	for i, c := range checks {
		c.Question = saves + question(i)
		if c.Answer == apiv1.ProtectionCheck_ANSWER_NO && c.Remedy == "" {
			c.Remedy = findRemedy(e.findFramework(), c.Question)
			if c.Question == saves && e.view.Level() >= level.Policies {
				c.Remedy += ", or describe the saves in a --policy file"
			}
		}
	}
	return checks
}

// headlines begin the warnings in a job's output. They name no step, which a pattern would take for progress. Package
// silence announces unwatched hangs, and a running job fails to restart after a crash only by its owner's choice.
var headlines = map[question]string{
	saves:  "Muster finds no recent checkpoint, so a failure may cost all the work since",
	resume: "the program did not go on from its checkpoint",
	nans:   "Muster cannot tell whether this training diverges",
	notice: "the program did not save and exit at its last notice",
}

// Announce returns the warnings that are due in the output of a running job, and notes them in its memory.
func Announce(v *state.View, job *apiv1.Job, memory *apiv1.ProgressMemory) (warnings []string) {
	e := gatherEvidence(v, job)
	if !policy.Acts(job.Spec, policy.Crash) || e.totalTrainedS() < e.patienceS {
		return nil
	}
	for _, c := range e.answerAll() {
		isNews := c.Answer == apiv1.ProtectionCheck_ANSWER_NO && !slices.Contains(memory.Announced, c.Question)
		isChosen := c.Question == nans && !e.readsOutput()
		hasOwnWarning := c.Question == resume && slices.ContainsFunc(e.attempts, wasWarnedOfResume)
		if headline := headlines[c.Question]; headline != "" && isNews && !isChosen && !hasOwnWarning {
			memory.Announced = append(memory.Announced, c.Question)
			warnings = append(warnings, headline+"; "+c.Remedy)
		}
	}
	return warnings
}

func yes(format string, args ...any) *check {
	return &check{Answer: apiv1.ProtectionCheck_ANSWER_YES, Message: fmt.Sprintf(format, args...)}
}

// no gets the remedy of the job's framework.
func no(format string, args ...any) *check {
	return &check{Answer: apiv1.ProtectionCheck_ANSWER_NO, Message: fmt.Sprintf(format, args...)}
}

func noWithRemedy(message, remedy string) *check {
	return &check{Answer: apiv1.ProtectionCheck_ANSWER_NO, Message: message, Remedy: remedy}
}

func notYetSeen() *check { return &check{Answer: apiv1.ProtectionCheck_ANSWER_NOT_YET_SEEN} }

func seconds(s int64) time.Duration { return time.Duration(s) * time.Second }
