package checkpoint

import (
	"cmp"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// LacksCommit reports whether a scanned save counts as torn although its files do not show that: the program commits
// the saves of its series, and this one directly follows the last commit. layout is the job's, and may be nil.
//
// A commit may also fail, so the rule never takes more than one save, and only while the commit before it is left
// to resume from.
func LacksCommit(scanned *apiv1.Checkpoint, ledger []*apiv1.Checkpoint, layout *apiv1.SaveLayout) bool {
	hasOnlyItsName := scanned.GetFormat() == described && scanned.GetVerdict() == complete && layout.GetMarker() == ""
	if scanned.GetVerdict() != unknown && !hasOnlyItsName || !slices.ContainsFunc(ledger, IsCommitted) {
		return false
	}
	series := Series(append(slices.Clone(ledger), scanned))
	var others []*apiv1.Checkpoint
	for i, c := range ledger {
		isSamePath := c.GetPath() == scanned.GetPath()
		isSameSave := usable(c) || c.GetManifestHash() == scanned.GetManifestHash() // A rollback may return to a rejected commit.
		if isSamePath && IsCommitted(c) && isSameSave {
			return false
		}
		isOutOfChoice := c.GetSkipped() || c.GetAbandoned() || c.GetAsidePath() != ""
		if series[i] == series[len(ledger)] && !isSamePath && !isOutOfChoice {
			others = append(others, c)
		}
	}
	if len(others) == 0 {
		return false
	}
	slices.SortStableFunc(others, func(a, b *apiv1.Checkpoint) int { return cmp.Compare(b.GetStep(), a.GetStep()) })
	last, beforeLast := others[0], others[min(1, len(others)-1)]
	// One commit among other saves says nothing about the next: many programs commit only the save that answers a notice.
	isHabit := IsCommitted(last) && IsCommitted(beforeLast)
	isNewer := scanned.GetStep() > last.GetStep() && !scanned.GetModifyTime().AsTime().Before(last.GetModifyTime().AsTime())
	return isHabit && isNewer && usable(last)
}
