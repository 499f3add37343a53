package released

import (
	"path"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file tells a trial of a sweep, which the other trials can do without, from a stage or a slice of one run.

// stageWords name the stages of a run, whose commands can be as alike as those of trials.
var stageWords = []string{"stage", "phase", "pretrain", "finetune", "sft"}

const (
	// maxTrialAttempts bounds the work of Apply. Later attempts skip a finished trial, or it exits at once.
	maxTrialAttempts = 8
	// trialsOfSweep is how many other trials show a sweep, since two stages can look like any pair of trials.
	trialsOfSweep = 2
)

// listOtherTrials returns trainings that the job has completed, and that may be trials of the same sweep as the step. It
// stops at trialsOfSweep. hasSaved says whether the step's own training has ever saved.
func (s *step) listOtherTrials(v *state.View, a *apiv1.Attempt) (trials []*step, hasSaved bool) {
	var runs []*step
	for earlier := range v.Attempts(a.JobId) {
		if earlier.Number <= maxTrialAttempts || earlier.Number == a.Number {
			runs = append(runs, stepsOf(v, earlier)...)
		}
	}
	// Trainings that save in one directory are slices of one run.
	taken := map[string]bool{}
	for _, run := range runs {
		isOwn := !run.hasCompleted() || run.Id == s.Id
		if isOwn && len(run.saves) > 0 && slices.Equal(run.command, s.command) {
			taken[run.lastDirectory()], hasSaved = true, true
		}
	}
	for _, run := range runs {
		if len(trials) == trialsOfSweep || !run.hasTrained || !run.hasCompleted() || !s.differsAsTrial(run) {
			continue
		}
		hasSameCommand := func(other *step) bool { return slices.Equal(run.command, other.command) }
		switch {
		case len(run.saves) > 0 && !taken[run.lastDirectory()] && !isRepeatOf(run, trials):
			taken[run.lastDirectory()], trials = true, append(trials, run)
		case len(run.saves) == 0 && !hasSameCommand(s) && !slices.ContainsFunc(trials, hasSameCommand):
			trials = append(trials, run)
		}
	}
	return trials, hasSaved
}

// isRepeatOf reports whether a step has only run one of some steps of earlier attempts again.
func isRepeatOf(s *step, others []*step) bool {
	return slices.ContainsFunc(others, func(other *step) bool {
		return other.Attempt != s.Attempt && other.Id == s.Id && slices.Equal(other.command, s.command)
	})
}

// argument is a word of a command with the word before it, which is often its option.
type argument struct{ before, word string }

func (c command) listArguments() (arguments []argument) {
	for i := 1; i < len(c); i++ {
		arguments = append(arguments, argument{c[i-1], c[i]})
	}
	return arguments
}

// differsAsTrial reports whether two steps run one program, and neither seems to be a stage that goes with the other.
func (s *step) differsAsTrial(other *step) bool {
	return s.Spec.Name == other.Spec.Name && !s.command.isOtherStage(other.command) && !other.command.isOtherStage(s.command)
}

// isOtherStage reports whether a value that only this command has names a program or a stage, or is an input of the other.
func (c command) isOtherStage(other command) bool {
	ours, theirs := c.listArguments(), other.listArguments()
	for _, own := range ours {
		followsOtherValue := !strings.HasPrefix(own.before, "-") && slices.Contains(other, own.word)
		if slices.Contains(theirs, own) || followsOtherValue || strings.HasPrefix(own.word, "-") {
			continue
		}
		isProgram := slices.Contains([]string{".py", ".sh"}, path.Ext(own.word))
		isNumber := strings.Trim(own.word, "0123456789.e") == ""
		isInput := !isNumber && slices.ContainsFunc(theirs, func(their argument) bool {
			return strings.HasPrefix(their.word+"/", own.word+"/") && !slices.Contains(ours, their)
		})
		if isProgram || isInput || namesStage(own.before) && strings.HasPrefix(own.before, "-") || namesStage(own.word) {
			return true
		}
	}
	return false
}

// namesStage holds for --stage and conf/stage2.yaml, but not for out/sft-lr3 or --pretrained.
func namesStage(word string) bool {
	name := strings.TrimSuffix(path.Base(word), path.Ext(word))
	return slices.Contains(stageWords, strings.Trim(strings.ToLower(name), "-_0123456789"))
}

// isListedTrial goes by the script's text, and so needs no other trial to have run. If the job has saves, their directories
// must be named after the loop's values: the rounds of a loop that all save in one place are slices of one run.
func (s *step) isListedTrial(v *state.View, a *apiv1.Attempt) bool {
	values, saves := readScript(v, a.JobId).listValuesBeside(s.command), v.Ledger(a.JobId)
	if len(values) == 0 || len(saves) > 0 && countSavedValues(values, saves) == 0 {
		return false
	}
	return !slices.ContainsFunc(stepsOf(v, a), func(other *step) bool {
		isOfLoop := other.command.hasOneOf(values) && other.command.findProgram() == s.command.findProgram()
		return isOfLoop && !s.differsAsTrial(other)
	})
}

// isTrialOfSweep also accepts a single other trial, if that differs only in numbers.
func (s *step) isTrialOfSweep(v *state.View, a *apiv1.Attempt) bool {
	if s.isListedTrial(v, a) {
		return true
	}
	trials, hasSaved := s.listOtherTrials(v, a)
	if len(trials) != 1 {
		return len(trials) == trialsOfSweep
	}
	mayBeNextSlice := !hasSaved && len(trials[0].saves) > 0 && !s.namesOtherDirectory(trials[0])
	return !mayBeNextSlice && !slices.Equal(s.command, trials[0].command) && s.likenessTo(trials[0]) >= sameButForNumbers
}

// namesOtherDirectory reports whether another step's command names where it has saved, and this one's names another place.
func (s *step) namesOtherDirectory(other *step) bool {
	last := other.saves[len(other.saves)-1]
	return s.namedPartOf(last) < other.namedPartOf(last)
}

// isLastTrialOfSweep reports whether an attempt's last training is a trial, with or without srun.
func isLastTrialOfSweep(v *state.View, a *apiv1.Attempt, last *step) bool {
	if last != nil {
		return last.isTrialOfSweep(v, a)
	}
	return hasSavedTrials(v, a.JobId, trialsOfSweep)
}

// hasSavedTrials reports whether a job's saves show a sweep, as nothing else does without srun. least is how many of the values in
// the script's loop must have a directory.
func hasSavedTrials(v *state.View, job uint32, least int) bool {
	isSaved := func(values []string) bool {
		return len(values) > least && countSavedValues(values, v.Ledger(job)) >= least
	}
	return hasSavedEqualTrials(v.Ledger(job)) || slices.ContainsFunc(readScript(v, job).listTrials(), isSaved)
}

// hasSavedEqualTrials reports whether two trainings, one after the other, have saved up to the same step in directories
// of their own.
func hasSavedEqualTrials(ledger []*apiv1.Checkpoint) bool {
	type series struct {
		directory   string
		from, until int64
		lastStep    uint64
	}
	var all []*series
	for _, c := range ledger {
		if c.Excluded || c.Fence.GetAttempt() == 0 || c.Step == 0 || c.WeightsOnly {
			continue
		}
		i := slices.IndexFunc(all, func(s *series) bool { return s.directory == path.Dir(c.Path) })
		if i < 0 {
			i, all = len(all), append(all, &series{directory: path.Dir(c.Path), from: scripts.SavedAt(c)})
		}
		s := all[i]
		s.from, s.until, s.lastStep = min(s.from, scripts.SavedAt(c)), max(s.until, scripts.SavedAt(c)), max(s.lastStep, c.Step)
	}
	return slices.ContainsFunc(all, func(later *series) bool {
		mayBeCopy := later.from == later.until
		return !mayBeCopy && slices.ContainsFunc(all, func(s *series) bool { return s.until < later.from && s.lastStep == later.lastStep })
	})
}

// MayHaveFailedInTrial reports whether each training that has failed in an attempt may be a trial of a sweep. It asks
// for less than a sweep that completes does.
func MayHaveFailedInTrial(v *state.View, a *apiv1.Attempt) bool {
	steps := stepsOf(v, a)
	failed := listFailed(v, a, steps)
	if last := findLastTraining(a, steps); len(failed) == 0 && last != nil {
		failed = []*step{last}
	} else if len(failed) == 0 && len(steps) > 0 && scripts.HasFailed(steps[len(steps)-1].Step) {
		failed = steps[len(steps)-1:] // It has failed before its first step.
	}
	if len(failed) == 0 {
		return hasSavedTrials(v, a.JobId, 1)
	}
	return !slices.ContainsFunc(failed, func(s *step) bool {
		trials, hasSaved := s.listOtherTrials(v, a)
		isOneOfPair := len(trials) == 1 && hasSaved && len(trials[0].command) == len(s.command)
		return !isOneOfPair && !s.isTrialOfSweep(v, a)
	})
}

// HasOnlyHopelessTrials is for an attempt that has got no further than the one before, which may be nil. It reports
// whether each training that has crashed is a trial of a sweep, and has crashed before in the same way.
func HasOnlyHopelessTrials(v *state.View, a, before *apiv1.Attempt) bool {
	if before == nil {
		return false
	}
	steps, earlier := stepsOf(v, a), stepsOf(v, before)
	crashed := listFailed(v, a, steps)
	if hidden := FindHiddenCrash(v, a); hidden.GetId() == state.BatchStep {
		scriptBefore := v.Step(a.JobId, before.Number, state.BatchStep)
		return len(crashed) == 0 && hasSavedTrials(v, a.JobId, trialsOfSweep) && crashesAlike(v, hidden, scriptBefore)
	} else if hidden != nil {
		crashed = append(crashed, steps[slices.IndexFunc(steps, func(s *step) bool { return s.Id == hidden.Id })])
	}
	return !slices.ContainsFunc(crashed, func(s *step) bool {
		hasCrashedAlike := func(then *step) bool { return then.likenessTo(s) >= sameCommand && crashesAlike(v, s.Step, then.Step) }
		return !slices.ContainsFunc(earlier, hasCrashedAlike) || !s.isTrialOfSweep(v, a)
	})
}

// crashesAlike reports whether a step has ended as one of the attempt before, which may be nil, and no restart is likely
// to help. Another node or a pause may cure an error that is not plainly the program's own, so that gets more tries.
func crashesAlike(v *state.View, now, then *apiv1.Step) bool {
	const retriesOfUnclearErrors = 2
	if now.State != then.GetState() || now.FirstError.GetFingerprint() != then.FirstError.GetFingerprint() {
		return false
	}
	switch now.FirstError.GetKind() {
	case apiv1.ErrorKind_ERROR_KIND_SCRIPT:
		return true
	case apiv1.ErrorKind_ERROR_KIND_NODE, apiv1.ErrorKind_ERROR_KIND_SERVICE:
		return false
	}
	return v.Job(now.JobId).Status.StalledRestarts >= retriesOfUnclearErrors
}
