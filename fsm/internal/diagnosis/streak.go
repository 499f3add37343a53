package diagnosis

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file counts the failures since a job last made progress.

// These bound the restarts without progress that stalled_tries does not.
const (
	// maxExcused holds a job that brings its nodes down. A sound job that saves twice between failures, on average, gets that far once
	// in 100 million failures.
	maxExcused = 20
	// maxReplacedSuspects allows for a replacement that is bad too. A bug in one rank would otherwise walk through the cluster.
	// A node that stalls is replaced without a second try, so more of them are in as many restarts.
	maxReplacedSuspects, maxReplacedStallers = 2, 4
	// resumesBeforeSkip leaves time for a retry and for one replacement.
	resumesBeforeSkip = 3
	// maxUnsavedRuns holds a job that starts from nothing and meets the same bug every time, however late.
	maxUnsavedRuns = 10
)

func (q *inquiry) streak() *apiv1.FailureStreak { return q.Diagnosis.Streak }

func (q *inquiry) isUnexplained() bool { return isProgramFailure(q.Failure) }

func (q *inquiry) hasProgressed() bool {
	isBehindSkipped := q.SavedStep <= q.History.Streak.GetSkippedStep() && q.History.Streak.GetSkippedStep() > 0
	return !isBehindSkipped && (q.Progress == Saved || q.Progress == RanLong && !q.isInferred)
}

// countFailure adds this failure to the streak, or ends the streak.
func (q *inquiry) countFailure() {
	before := cmp.Or(q.History.Streak, &apiv1.FailureStreak{})
	s := proto.CloneOf(before)
	q.noteStart(s)
	switch {
	case q.isNotTheJobsFailure():
	case q.hasProgressed() && q.Progress == RanLong && q.isUnexplained():
		s = &apiv1.FailureStreak{UnsavedRuns: before.UnsavedRuns + 1}
	case q.hasProgressed():
		s = &apiv1.FailureStreak{}
	case q.namesNewNode() && s.Excused < maxExcused, q.hasRelapse():
		s.Excused++
	default:
		s.Stalled++
		if q.isUnexplained() && q.FailedToResume && q.Trial == nil {
			s.FailedResumes++
		}
	}
	q.Diagnosis.Streak = s
}

func (q *inquiry) namesNewNode() bool {
	return slices.ContainsFunc(q.BlamedNodes, func(name string) bool { return !q.Blamed[name] })
}
