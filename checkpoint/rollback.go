package checkpoint

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

// RollbackTargets returns the entries that a job can be rolled back to: those of its present branch, and then copies of all,
// without the marks of skipped and abandoned ones. A step stands for the first entry that has it.
func RollbackTargets(ledger []*apiv1.Checkpoint, o *apiv1.CheckpointOptions) []*apiv1.Checkpoint {
	var all []*apiv1.Checkpoint
	for _, c := range ledger {
		c = proto.CloneOf(c)
		c.Skipped, c.Abandoned = false, false
		all = append(all, c)
	}
	targets := slices.Concat(Candidates(ledger, o), Candidates(all, o))
	if slices.ContainsFunc(targets, func(c *apiv1.Checkpoint) bool { return !c.WeightsOnly }) { // A full training state always goes first.
		targets = slices.DeleteFunc(targets, (*apiv1.Checkpoint).GetWeightsOnly)
	}
	return targets
}

// LostWork returns the training time that a job loses if the last of some attempts stops at a time, and the job goes on from a
// save; nil is the beginning. It goes back through the attempts by what each has resumed from.
func LostWork(attempts []*apiv1.Attempt, from *apiv1.ResumePoint, until time.Time) (lost time.Duration) {
	var kept *apiv1.ResumePoint
	for _, a := range slices.Backward(attempts) {
		if a.StartTime == nil || kept != nil && kept.Attempt != a.Number {
			continue
		}
		if kept != nil && a.Number < from.GetAttempt() { // The save is on another branch.
			break
		}
		if paused := a.Suspension.GetSince(); paused != nil && paused.AsTime().Before(until) {
			until = paused.AsTime()
		}
		since, hasSave := a.StartTime.AsTime(), from.GetAttempt() == a.Number
		if hasSave && from.GetSaveTime().AsTime().After(since) {
			since = from.SaveTime.AsTime()
		}
		// Only the sum of its suspensions is known. As in Goodput, they count against saved work first.
		ran := suspension.Elapsed(a, until)
		lost += max(0, min(until.Sub(since), ran))
		if kept, _ = Resumed(a); hasSave || kept.GetSaveTime() == nil {
			break
		}
		until = kept.SaveTime.AsTime()
	}
	return lost
}
