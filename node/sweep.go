package node

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/retention"
	"github.com/muster-hpc/muster/node/journal"
	"github.com/muster-hpc/muster/node/workorder"
)

// finishedItem is a finished attempt with all its steps, or one finished step of a live attempt.
type finishedItem struct {
	key     workorder.Key
	attempt *attempt
	step    *step // nil for the whole attempt
	age     time.Duration
}

// sweepIfDue forgets the finished items that exceed the retention limits, and removes their files in the background. a.mu is held.
func (a *Agent) sweepIfDue() {
	if !a.retention.IsDue(a.attempts.countItems()) {
		return
	}
	finished := a.listFinished()
	sizes := make([]retention.Item, len(finished))
	for i, item := range finished {
		sizes[i] = retention.Item{Age: item.age, Bytes: item.diskUsage()}
	}
	expired := finished[:a.retention.Excess(sizes)]
	var keys []workorder.Key
	for _, item := range expired {
		if item.step == nil {
			keys = append(keys, item.key)
		}
	}
	a.restore.LogForgotten(keys, a.control.seen)
	var dirs []string
	for _, item := range expired {
		dirs = append(dirs, a.forget(item)...)
	}
	a.retention.Swept(a.attempts.countItems())
	if len(expired) > 0 {
		highestJob := a.highest
		a.wg.Go(func() { a.records.Remove(dirs, keys, highestJob) })
	}
}

// listFinished returns what has ended, is acknowledged and is named by no order, oldest first. a.mu is held.
func (a *Agent) listFinished() []finishedItem {
	type stepKey struct {
		workorder.Key
		step uint32
	}
	orderedAttempts := make(map[workorder.Key]bool, len(a.control.desired))
	orderedSteps := make(map[stepKey]bool)
	for _, order := range a.control.desired {
		key := workorder.KeyOf(order)
		orderedAttempts[key] = true
		for _, want := range order.GetSteps() {
			orderedSteps[stepKey{key, want.GetStep().GetId()}] = true
		}
	}
	var finished []finishedItem
	for key, at := range a.attempts.all {
		if !orderedAttempts[key] && at.isSettled(a.journal) {
			finished = append(finished, finishedItem{key: key, attempt: at, age: a.sinceOver(at)})
			continue
		}
		for id, s := range at.steps {
			isScript := id == environ.BatchStep // it goes with its attempt, whose entry in the run log needs it
			if !isScript && !orderedSteps[stepKey{key, id}] && a.settledStep(s) {
				finished = append(finished, finishedItem{key: key, attempt: at, step: s, age: a.boot() - s.settled})
			}
		}
	}
	slices.SortFunc(finished, func(x, y finishedItem) int {
		return cmp.Or(cmp.Compare(y.age, x.age), cmp.Compare(x.key.Job, y.key.Job), cmp.Compare(x.key.Attempt, y.key.Attempt))
	})
	return finished
}

// isSettled reports whether nothing of the attempt runs and nothing waits to be reported. Agent.mu is held.
func (at *attempt) isSettled(reports *journal.Journal) bool {
	if at.reaping || at.record.GetReaped() && !at.record.GetAcknowledged() {
		return false
	}
	for _, s := range at.steps {
		if !s.phase.IsOver() || !s.reported || reports.IsWaiting(s.report) {
			return false
		}
	}
	return at.record.GetReaped() || len(at.steps) > 0 || at.isOfEarlierBoot
}

// settledStep reports the same of a step. One that was settled before this life of the agent counts from now. a.mu is held.
func (a *Agent) settledStep(s *step) bool {
	if !s.phase.IsOver() || !s.reported || a.journal.IsWaiting(s.report) {
		return false
	}
	if s.settled == 0 {
		s.settled = a.boot()
	}
	return true
}

// sinceOver is how long ago the attempt was found reaped. One that was never ordered to end, and is no longer spoken of, counts from now. a.mu is
// held.
func (a *Agent) sinceOver(at *attempt) time.Duration {
	if at.record.GetReapedTime() == nil {
		at.record.ReapedTime = timestamppb.Now()
		a.records.SaveAttempt(at.record)
	}
	return max(0, time.Since(at.record.GetReapedTime().AsTime()))
}

// forget drops an item from memory, and returns the directories to remove. a.mu is held.
func (a *Agent) forget(item finishedItem) (dirs []string) {
	a.attempts.disownSharedDirs(item)
	for _, s := range item.steps() {
		if s.dir != "" {
			dirs = append(dirs, s.dir)
		}
	}
	if item.step != nil {
		delete(item.attempt.steps, item.step.id)
		return dirs
	}
	a.highest = max(a.highest, item.key.Job)
	a.dirs.Forget(item.key)
	if a.attempts.remove(item.key) {
		a.traces.Remove(item.key.Job)
	}
	return dirs
}

func (item finishedItem) steps() []*step {
	if item.step != nil {
		return []*step{item.step}
	}
	return slices.Collect(maps.Values(item.attempt.steps))
}

// diskUsage measures each step's directory once, because it no longer changes. a.mu is held.
func (item finishedItem) diskUsage() int64 {
	var total int64
	for _, s := range item.steps() {
		if s.bytes == 0 {
			s.bytes = 1 + retention.DiskUsage(s.dir) // 0 means not measured
		}
		total += s.bytes
	}
	return total
}
