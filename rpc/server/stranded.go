package server

import (
	"context"
	"slices"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/jobview"
)

// strandedUnknown must not be left out, because an operator takes silence for safety.
const strandedUnknown = "not all running jobs could be checked for whether they can still restart; `muster why JOB` checks one"

// strandedFinder is the scheduler's part in warning of an operator's change.
type strandedFinder interface {
	StrandedJobs(before, after *fsm.View) (groups []*apiv1.AffectedJobs, isComplete bool)
}

// findStranded returns the running jobs that a change keeps from restarting, and a warning if the search was cut short.
func (s *Server) findStranded(ctx context.Context, before, after *fsm.View) (groups []*apiv1.AffectedJobs, warnings []string) {
	finder, canFind := s.control.(strandedFinder)
	if !canFind {
		return nil, nil
	}
	groups, isComplete := finder.StrandedJobs(before, after)
	if !isComplete {
		warnings = []string{strandedUnknown}
	}
	return hideJobs(ctx, before, groups), warnings
}

// hideJobs removes the ids of the jobs that the caller may not see. Those jobs still count.
func hideJobs(ctx context.Context, view *fsm.View, groups []*apiv1.AffectedJobs) []*apiv1.AffectedJobs {
	for _, group := range groups {
		group.JobIds = slices.DeleteFunc(group.JobIds, func(id uint32) bool { return jobview.VisibleJob(ctx, view, id) == nil })
	}
	return groups
}

// warnOfStranded is findStranded for the answers that have only lines of text.
func (s *Server) warnOfStranded(ctx context.Context, before, after *fsm.View) (lines []string) {
	groups, warnings := s.findStranded(ctx, before, after)
	for _, group := range groups {
		lines = append(lines, rpc.DescribeAffected(group))
	}
	return append(lines, warnings...)
}

// warnOfStrandedAt is warnOfStranded for a change that was committed at a revision. The change stands even if this controller lags.
func (s *Server) warnOfStrandedAt(ctx context.Context, before *fsm.View, revision *apiv1.Revision) []string {
	after, err := s.core.ViewAt(ctx, revision)
	if err != nil {
		return []string{strandedUnknown}
	}
	return s.warnOfStranded(ctx, before, after)
}
