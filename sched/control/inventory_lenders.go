package control

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/shape"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// findLenders returns the ids of the jobs that were suspended for an attempt, ascending. Two attempts share CPUs only if the later one
// has suspended the earlier one.
func (f *findings) findLenders(parts gangParts) []uint32 {
	var lenders []uint32
	for node, borrower := range parts {
		for _, other := range f.reports[node].Live {
			if lendsTo(other, borrower) {
				lenders = append(lenders, other.Attempt.GetJobId())
			}
		}
	}
	slices.Sort(lenders)
	return slices.Compact(lenders)
}

// lendsTo compares two attempts of one node's inventory, whose start times are by the same clock.
func lendsTo(lender, borrower *logv1.LiveAttempt) bool {
	startedEarlier := lender.GetStartTime().AsTime().Before(borrower.GetStartTime().AsTime())
	return startedEarlier && shape.Overlap(lender.GetShare().GetCpuMask(), borrower.GetShare().GetCpuMask())
}
