package node

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/retention"
)

// finishedItem is a finished attempt with all its steps, or one finished step of a live attempt.
type finishedItem struct {
	key     attemptKey
	attempt *attempt
	step    *step // nil for the whole attempt
	age     time.Duration
}

// sweepIfDue forgets the finished items that exceed the retention limits, and removes their files in the background. a.mu is held.
func (a *Agent) sweepIfDue() {
	if !a.retention.IsDue(a.countItems()) {
		return
	}
	finished := a.listFinished()
	sizes := make([]retention.Item, len(finished))
	for i, item := range finished {
		sizes[i] = retention.Item{Age: item.age, Bytes: item.diskUsage()}
	}
	expired := finished[:a.retention.Excess(sizes)]
	a.logForgotten(expired)
	for _, item := range expired {
		a.forget(item)
	}
	a.retention.Swept(a.countItems())
	if len(expired) > 0 {
		highestJob := a.highest
		a.wg.Go(func() { a.records.remove(expired, highestJob) })
	}
}

// countItems counts the known steps; an attempt without steps counts as one. a.mu is held.
func (a *Agent) countItems() int {
	count := 0
	for _, at := range a.attempts {
		count += max(1, len(at.steps))
	}
	return count
}

// listFinished returns what has ended, is acknowledged and is named by no order, oldest first. a.mu is held.
func (a *Agent) listFinished() []finishedItem {
	type stepKey struct {
		attemptKey
		step uint32
	}
	orderedAttempts := make(map[attemptKey]bool, len(a.control.desired))
	orderedSteps := make(map[stepKey]bool)
	for _, order := range a.control.desired {
		key := keyOf(order.GetJob().GetId(), order.GetFence())
		orderedAttempts[key] = true
		for _, want := range order.GetSteps() {
			orderedSteps[stepKey{key, want.GetStep().GetId()}] = true
		}
	}
	var finished []finishedItem
	for key, at := range a.attempts {
		if !orderedAttempts[key] && a.settledAttempt(at) {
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
		return cmp.Or(cmp.Compare(y.age, x.age), cmp.Compare(x.key.job, y.key.job), cmp.Compare(x.key.attempt, y.key.attempt))
	})
	return finished
}

// settledAttempt reports whether nothing of the attempt runs and nothing waits to be reported. a.mu is held.
func (a *Agent) settledAttempt(at *attempt) bool {
	if at.reaping || at.record.GetReaped() && !at.record.GetAcknowledged() {
		return false
	}
	for _, s := range at.steps {
		if !s.phase.over() || !s.reported || a.journal.IsWaiting(s.report) {
			return false
		}
	}
	return at.record.GetReaped() || len(at.steps) > 0 || a.ofEarlierBoot(at)
}

// ofEarlierBoot reports whether an attempt ended with the machine. Nobody orders its end: the new boot accounts for it.
func (a *Agent) ofEarlierBoot(at *attempt) bool {
	return at.record.GetBootId() != a.instance.GetBootId()
}

// settledStep reports the same of a step. One that was settled before this life of the agent counts from now. a.mu is held.
func (a *Agent) settledStep(s *step) bool {
	if !s.phase.over() || !s.reported || a.journal.IsWaiting(s.report) {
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
		a.records.saveAttempt(at)
	}
	return age(at.record.GetReapedTime().AsTime())
}

// forget drops an item from memory. a.mu is held.
func (a *Agent) forget(item finishedItem) {
	a.disownSharedDirs(item)
	if item.step != nil {
		delete(item.attempt.steps, item.step.id)
		return
	}
	a.highest = max(a.highest, item.key.job)
	a.removeAttempt(item.key)
}

// disownSharedDirs keeps a sweep from removing step directories that a later incarnation or placement has taken over: their names
// have only job, attempt and step. a.mu is held.
func (a *Agent) disownSharedDirs(item finishedItem) {
	for key, other := range a.attempts {
		sameNames := key.job == item.key.job && key.attempt == item.key.attempt
		if !sameNames || CompareFences(other.record.GetFence(), item.attempt.record.GetFence()) <= 0 {
			continue
		}
		for _, s := range item.steps() {
			if other.steps[s.id] != nil {
				s.dir = ""
			}
		}
	}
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
