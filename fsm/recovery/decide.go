package recovery

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	actionNone    = apiv1.RecoveryAction_RECOVERY_ACTION_UNSPECIFIED
	actionFail    = apiv1.RecoveryAction_RECOVERY_ACTION_FAIL
	actionHold    = apiv1.RecoveryAction_RECOVERY_ACTION_HOLD
	actionInPlace = apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE
)

// Case is an attempt that failed, with what the decision depends on.
type Case struct {
	// Spec and Status are the job's, as they were when it failed.
	Spec   *apiv1.JobSpec
	Status *apiv1.JobStatus
	// Settings are the cluster's, with defaults.
	Settings *apiv1.Settings
	// Ledger has the job's checkpoints.
	Ledger []*apiv1.Checkpoint
	// Attempt is the number of the attempt.
	Attempt uint32
	// Failure is what ended it: a class that has rules.
	Failure apiv1.FailureClass
	// Sentence says how.
	Sentence string
	// Started says that it ran, and RanS for how many seconds.
	Started bool
	RanS    int64
	// IsInferred says that the class rests on a fault for which no node is charged, so the program may have failed by itself. Its run
	// time is then no progress, or it could restart for ever.
	IsInferred bool
}

// Decision is what follows.
type Decision struct {
	// Action is never unspecified.
	Action apiv1.RecoveryAction
	// Held says why the job is held, with HOLD.
	Held string
	// Stalled is the number of restarts in a row without progress, the coming one included.
	Stalled uint32
}

// Decide says what follows on a failure below feature level 10: the job's rule for the class, else the cluster's, else the default; and a hold instead of a restart when a
// budget is used up. An attempt that never ran, preemption and an outage of the control plane are charged to no budget.
func Decide(c Case) Decision {
	rule := releasedRuleFor(c.Spec, c.Settings, c.Failure)
	d := Decision{Action: rule.Action, Stalled: c.Status.StalledRestarts}
	if d.Action == actionHold {
		d.Held = fmt.Sprintf("held after %s, as its recovery policy says: %s; release it to restart it", names[c.Failure], cause(c))
	}
	if d.Action == actionFail || !c.Started || c.Failure == preemption || c.Failure == controlPlane {
		return d
	}
	if Progressed(c) {
		d.Stalled = 0
	} else {
		d.Stalled++
	}
	tries := cmp.Or(c.Spec.GetRecovery().GetStalledTries(), c.Settings.GetStalledTries())
	switch {
	case d.Action == actionHold:
	case rule.Tries > 0 && releasedUsedTries(c.Status, c.Failure) >= rule.Tries:
		d.Action = actionHold
		d.Held = fmt.Sprintf("held: it restarted %d times because of %s, the limit of its recovery policy; the last failure: %s; "+
			"release it to restart it", rule.Tries, names[c.Failure], cause(c))
	case d.Stalled > tries:
		d.Action, d.Stalled = actionHold, tries
		d.Held = fmt.Sprintf("held after %d restarts in a row without progress: %s; the last failure: %s; release it to restart it",
			tries, lacking(c), cause(c))
	}
	return d
}

// cause says how an attempt ended, also when nobody said more than that it failed.
func cause(c Case) string {
	if c.Sentence == "" {
		return fmt.Sprintf("attempt %d ended because of %s", c.Attempt, names[c.Failure])
	}
	return c.Sentence
}

// Progressed reports whether an attempt got further than those before it: by the ledger, or for a job that has no checkpoints and declares no
// directory for them, by the time it ran. The time also counts for a job with a local directory, whose saves there may be unknown.
func Progressed(c Case) bool {
	hasRunLong := !c.IsInferred && c.RanS >= int64(c.Settings.ProgressAfterS)
	if timed(c) {
		return hasRunLong
	}
	maySaveUnseen := c.Spec.GetCheckpoint().GetLocalDirMb() > 0 || checkpoint.IsFound(c.Ledger)
	return checkpoint.Advanced(c.Ledger, c.Attempt) || hasRunLong && maySaveUnseen
}

func timed(c Case) bool {
	return len(c.Ledger) == 0 && len(c.Spec.GetCheckpoint().GetDirectories()) == 0
}

// lacking says what did not grow.
func lacking(c Case) string {
	if timed(c) && c.IsInferred {
		return "it has no checkpoint, and its program may have caused the failures"
	}
	if timed(c) {
		return fmt.Sprintf("none ran for %d s", c.Settings.ProgressAfterS)
	}
	if newest := Newest(c.Ledger); newest != nil {
		return fmt.Sprintf("no checkpoint of a step above %d became complete", newest.Step)
	}
	return "no checkpoint became complete"
}

// Restarts returns how often a job was started again because of a class.
func Restarts(s *apiv1.JobStatus, class apiv1.FailureClass) uint32 {
	for _, c := range s.RestartsByClass {
		if c.Failure == class {
			return c.Count
		}
	}
	return 0
}

// CountRestart returns a job's restarts by class with one more.
func CountRestart(counts []*apiv1.ClassCount, class apiv1.FailureClass) []*apiv1.ClassCount {
	next := slices.Clone(counts)
	at, found := slices.BinarySearchFunc(next, class, func(c *apiv1.ClassCount, class apiv1.FailureClass) int { return int(c.Failure) - int(class) })
	if !found {
		return slices.Insert(next, at, &apiv1.ClassCount{Failure: class, Count: 1})
	}
	next[at] = &apiv1.ClassCount{Failure: class, Count: next[at].Count + 1}
	return next
}
