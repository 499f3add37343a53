package ledger

import (
	"cmp"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// maxListedSteps bounds the steps in a refusal.
const maxListedSteps = 10

func findStep(entries []*apiv1.Checkpoint, step uint64) *apiv1.Checkpoint {
	if i := slices.IndexFunc(entries, func(c *apiv1.Checkpoint) bool { return c.Step == step }); i >= 0 {
		return entries[i]
	}
	return nil
}

// RollbackTarget returns the checkpoint of a step that a rollback would resume from; nil if there is none.
func RollbackTarget(v *state.View, job *apiv1.Job, step uint64) *apiv1.Checkpoint {
	return findStep(checkpoint.RollbackTargets(v.Ledger(job.Id), job.Spec.Checkpoint), step)
}

// CheckRollback refuses a step that has no checkpoint to resume from.
func CheckRollback(v *state.View, job *apiv1.Job, step uint64) *apiv1.ErrorDetail {
	targets := checkpoint.RollbackTargets(v.Ledger(job.Id), job.Spec.Checkpoint)
	if findStep(targets, step) != nil {
		return nil
	}
	var steps []uint64
	for _, c := range targets {
		steps = append(steps, c.Step)
	}
	slices.Sort(steps)
	steps = slices.Compact(steps)
	at, _ := slices.BinarySearch(steps, step)
	first := max(0, min(at-maxListedSteps/2, len(steps)-maxListedSteps))
	var nearest []string
	for _, s := range steps[first:min(len(steps), first+maxListedSteps)] {
		nearest = append(nearest, strconv.FormatUint(s, 10))
	}
	return txn.Refuse("CHECKPOINT_UNKNOWN", txn.JobSubject(job.Id),
		"job %d has no complete checkpoint of step %d on shared storage (it has: %s); a local one cannot be chosen, and a new one only after the next scan; "+
			"see muster checkpoint list %d",
		job.Id, step, cmp.Or(strings.Join(nearest, ", "), "none"), job.Id)
}

// RollBack abandons every entry that does not lead to the checkpoint of a step, and takes back those that do. If that checkpoint is gone
// by now, the one before it is the best that is left.
func RollBack(tx txn.Tx, job *apiv1.Job, step uint64, message string) {
	target := RollbackTarget(tx.View(), job, step)
	leadsThere := func(c *apiv1.Checkpoint) bool { return !c.Abandoned && c.Step <= step }
	if target != nil {
		leadsThere = lineageOf(tx.View(), target)
	}
	entries := tx.State.Ledger(job.Id)
	mark := func(i int, isAbandoned bool, why string) {
		entries = recovery.Change(entries, i, func(c *apiv1.Checkpoint) {
			c.Abandoned, c.Skipped, c.SkipMessage, c.Revision = isAbandoned, false, why, tx.Revision
		})
	}
	for i, c := range entries {
		if c.Restored { // never set below level.SetAside
			entries = recovery.Change(entries, i, func(c *apiv1.Checkpoint) { c.Restored, c.Revision = false, tx.Revision })
		}
		switch isKept := leadsThere(c); {
		case c.Pruned:
		case !isKept && tx.State.Level() >= level.TrainingSteps && isOfEarlierTraining(c, target):
		case !isKept && !c.Abandoned:
			mark(i, true, message)
		case isKept && (c.Abandoned || c.Skipped && c.Step == step):
			mark(i, false, "")
		}
	}
	// A lower step outranks the target if it was saved later, because the program went back by itself.
	for target != nil {
		best := checkpoint.Candidates(entries, job.Spec.Checkpoint)
		if len(best) == 0 || best[0].Step == step {
			break
		}
		mark(slices.Index(entries, best[0]), true, message)
	}
	PutChanged(tx, job, entries)
}

// isOfEarlierTraining reports whether an entry was saved before a target, which may be nil, and in another directory. Its
// step may be higher, because each training of a script counts its own.
func isOfEarlierTraining(c, target *apiv1.Checkpoint) bool {
	return target != nil && path.Dir(c.Path) != path.Dir(target.Path) &&
		records.Later(checkpoint.Point(target).SaveTime, checkpoint.Point(c).SaveTime)
}

// lineageOf returns whether an entry is on the way to a target. It goes back by what each attempt has resumed from.
func lineageOf(v *state.View, target *apiv1.Checkpoint) func(*apiv1.Checkpoint) bool {
	first, last := checkpoint.Point(target), map[uint32]uint64{}
	for {
		last[first.Attempt] = first.Step
		a := v.Attempt(target.JobId, first.Attempt)
		from := cmp.Or(a.GetLocalResume(), a.GetResume())
		if from == nil || from.Attempt >= first.Attempt {
			break
		}
		first = from
	}
	return func(c *apiv1.Checkpoint) bool {
		writer := c.Fence.GetAttempt()
		if isBeforeRecords := writer == 0 || writer < first.Attempt; isBeforeRecords {
			return c.Step <= first.Step && (!c.Abandoned || c.Path == first.Path)
		}
		step, isOnTheWay := last[writer]
		return isOnTheWay && c.Step <= step
	}
}

// keepPassedOver marks a checkpoint that is about to be entered as skipped or abandoned if it is. Each attempt's scans find all files
// again, also those that a full ledger has forgotten, or that a lost node never reported.
func keepPassedOver(v *state.View, e *apiv1.Checkpoint, committed bool) {
	entries := v.Ledger(e.JobId)
	if at := recovery.Find(entries, e.Path); at >= 0 {
		known := entries[at]
		isNotSavedAgain := !committed && e.ModifyTime != nil && known.ModifyTime != nil && !records.Later(e.ModifyTime, known.ModifyTime)
		if known.ManifestHash == e.ManifestHash || isNotSavedAgain {
			e.Skipped, e.Abandoned, e.SkipMessage = known.Skipped, known.Abandoned, known.SkipMessage
			return
		}
	}
	for a := range v.Attempts(e.JobId) {
		r := a.Restart
		if r.GetApplyTime() == nil || r.FromStep == nil || e.Step <= r.GetFromStep() {
			continue
		}
		wasThere := !committed && e.ModifyTime != nil && !records.Later(e.ModifyTime, r.ApplyTime)
		if wasThere || e.Fence.GetAttempt() <= a.Number {
			e.Abandoned, e.SkipMessage = true, r.Message
		}
	}
}
