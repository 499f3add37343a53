package judge

import (
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// facts is all that the rules know of an attempt whose script has exited with 0. Trials that were given up are left out.
type facts struct {
	// These are about the trainings that have ended in this attempt, and that nothing has gone on from.
	hasDiverged, hasCrashed, wasInterrupted, hasTornSave bool
	// mayBeRetried is set for a crash that a later process may or may not have repaired.
	mayBeRetried bool
	// hasStaleSaves is set if a stage has saves that follow an unfinished training, and that are still in use.
	hasStaleSaves bool
	// hasStaleCopy is set if the script has copied or exported an unfinished training, and not again since that has finished.
	hasStaleCopy bool
	// These are about a training that an earlier attempt has left unfinished, and this one has not run anew.
	hasFailedAtStart, hasCloseCall, hasLoadedNaN, wasSkipped bool
	// isErrorUnproven is set if only the middle of the script's output shows such a failure, as it does for a harmless probe.
	isErrorUnproven bool
	// endsInError is set if something has crashed that no process is known for, after the last training if hasTrained.
	endsInError, hasTrained bool
	// hasStray is set if a process or an srun has crashed that is not known to train.
	hasStray bool
	// hasSuccessor is set if the script has handed the run over to another job.
	hasSuccessor bool
	// lastRule is the rule that has ended the attempt before.
	lastRule string
}

// action is what a rule does to the attempt.
type action int

const (
	complete action = iota
	// fail leaves the restart to the diagnosis, as after any crash.
	fail
	// resume ends the attempt as its notice or signal would have.
	resume
	// hold is for what a restart cannot change.
	hold
)

// The names of the rules that cost one restart, which the next verdict must recognise.
const (
	doubtfulRetry = "doubtful-retry"
	failedAtStart = "failed-at-start"
	tornSave      = "torn-save"
	strayCrash    = "stray-crash"
)

const (
	crashAtEnd  = "the script exited with 0, but its output ends in an uncaught error, or an srun was killed"
	crashBeside = "the script exited with 0, but one of its processes has crashed, which may have been a training at its start"
)

// rule is a row of the table.
type rule struct {
	name    string
	matches func(facts) bool
	finding apiv1.FindingKind
	action  action
	// cause is empty if the process at fault gives the words.
	cause string
}

var rules = []rule{
	{"diverged", func(f facts) bool { return f.hasDiverged }, policy.NaNLoss, fail,
		"its training has ended with a loss that is not a number"},
	{"close-call", func(f facts) bool { return f.hasCloseCall }, policy.NaNLoss, fail,
		"its program has found nothing left to train after a divergence, so its last save has diverged"},
	{"loaded-nan", func(f facts) bool { return f.hasLoadedNaN }, policy.LoadedBadSave, hold,
		"its program has found nothing left to train after a divergence; remove the diverged saves, and any file that marks it as done"},
	{"handed-over", func(f facts) bool { return f.hasSuccessor }, 0, complete, ""},
	{"crashed", func(f facts) bool { return f.hasCrashed }, policy.FailedStep, fail, ""},
	{"interrupted", func(f facts) bool { return f.wasInterrupted }, policy.InterruptedRun, resume, ""},
	{"failed-at-start-again", func(f facts) bool { return f.hasFailedAtStart && f.isErrorUnproven && f.lastRule == failedAtStart },
		policy.FailedStep, hold, "its script has printed an error, and has not gone on with an unfinished training"},
	{failedAtStart, func(f facts) bool { return f.hasFailedAtStart }, policy.FailedStep, fail,
		"the script exited with 0 after an error, and has not gone on with an unfinished training"},
	{"skipped", func(f facts) bool { return f.wasSkipped }, policy.LoadedBadSave, hold,
		"its script has skipped a training that was unfinished or had to begin anew; remove any file that marks it as done"},
	{"stale", func(f facts) bool { return f.hasStaleSaves }, policy.FailedStep, fail,
		"a later stage was trained before an earlier one had finished"},
	{"stale-copy", func(f facts) bool { return f.hasStaleCopy }, policy.LoadedBadSave, hold,
		"its script has kept a copy that it made of an unfinished training; remove that copy, and the saves that were built on it"},
	{"doubtful-retry-again", func(f facts) bool { return f.mayBeRetried && f.lastRule == doubtfulRetry }, policy.FailedStep, hold,
		"a training has crashed twice, and no save shows whether the next one was its retry; if it was, use --step-failures=ignore"},
	{doubtfulRetry, func(f facts) bool { return f.mayBeRetried }, policy.FailedStep, fail, ""},
	{tornSave, func(f facts) bool { return f.hasTornSave }, policy.FailedStep, fail, ""},
	// With --auto-resume the user has declared that the job trains.
	{"never-trained", func(f facts) bool { return f.endsInError && !f.hasTrained }, policy.FailedStep, fail, crashAtEnd},
	{strayCrash, func(f facts) bool { return (f.endsInError || f.hasStray) && f.lastRule != strayCrash }, policy.FailedStep, fail, crashBeside},
	{"", func(facts) bool { return true }, 0, complete, ""},
}

// findRule returns the first rule that matches, and whose finding is heeded.
func findRule(f facts, heeds func(apiv1.FindingKind) bool) rule {
	return rules[slices.IndexFunc(rules, func(r rule) bool { return r.matches(f) && (r.action == complete || heeds(r.finding)) })]
}
