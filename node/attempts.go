package node

import (
	"cmp"
	"iter"
	"time"

	"github.com/muster-hpc/muster/node/internal/activity"
	"github.com/muster-hpc/muster/node/internal/gpuusage"
	"github.com/muster-hpc/muster/node/internal/notices"
	"github.com/muster-hpc/muster/node/reconcile"
	"github.com/muster-hpc/muster/node/workorder"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// attempt is a placement of an attempt as it is here. All fields are guarded by Agent.mu.
type attempt struct {
	record *nodev1.AttemptRecord
	steps  map[uint32]*step
	// isOfEarlierBoot: it ended with the machine. Nobody orders its end: the new boot confirms its cleanup.
	isOfEarlierBoot bool
	// admitted is the order with which it came, until it is started; nil if that was in an earlier life of the agent.
	admitted *nodev1.DesiredAttempt
	// started is the order with which it was started; nil if that was in an earlier life of the agent.
	started *nodev1.DesiredAttempt
	// reaping: a goroutine makes sure that nothing is left.
	reaping bool
	// reapingSince is on the boot-time clock.
	reapingSince time.Duration
	// ended: an order to end it was seen, or a later placement.
	ended bool
	// report is the number of the journal's line about the reaping; 0 if none was written by this process.
	report uint64
	// settled is when the report was acknowledged, by the boot-time clock.
	settled time.Duration
	// noted is when processes of it that nothing ends were noted, by the boot-time clock; 0 if none were.
	noted time.Duration
	// vetted: what a site wants before a job was done, though no step begins here with the job. stopVetting ends that and waits; nil if it has not begun.
	vetted      bool
	stopVetting func()
	// slowPrologs counts the preparations that have waited for the prolog for longer than progressDelay.
	slowPrologs int
	// storageWaits counts the steps that wait for a file system that does not answer.
	storageWaits int
	notices      notices.State
	meter        activity.Meter
	gpuMeter     gpuusage.Meter
}

func newAttemptRecord(order *nodev1.DesiredAttempt, bootID string) *nodev1.AttemptRecord {
	return &nodev1.AttemptRecord{JobId: order.GetJob().GetId(), Fence: order.GetFence(), BootId: bootID, Owner: order.GetJob().GetOwner()}
}

func (at *attempt) key() workorder.Key {
	return workorder.NewKey(at.record.GetJobId(), at.record.GetFence())
}

// mayRun reports whether the attempt may still have processes.
func (at *attempt) mayRun() bool { return !at.record.GetReaped() && !at.isOfEarlierBoot }

// recordedOrder is the order under which one of the attempt's steps was prepared; nil if there is none.
func (at *attempt) recordedOrder() *nodev1.DesiredAttempt {
	for _, s := range at.steps {
		if order := s.record.GetOrder(); order != nil {
			return order
		}
	}
	return at.admitted
}

// addAttempt makes an attempt known. a.mu is held.
func (a *Agent) addAttempt(record *nodev1.AttemptRecord) *attempt {
	at := &attempt{record: record, steps: map[uint32]*step{}, isOfEarlierBoot: record.GetBootId() != a.instance.GetBootId()}
	a.attempts.add(at)
	return at
}

// attemptTable has the attempts on the node, among them up to a thousand finished ones. Guarded by Agent.mu.
type attemptTable struct {
	all map[workorder.Key]*attempt
	// Invariant: unclosed has every attempt that is not closed. It may have closed ones too.
	unclosed map[workorder.Key]*attempt
	byJob    map[uint32]map[workorder.Key]*attempt
}

func newAttemptTable() *attemptTable {
	return &attemptTable{
		all: map[workorder.Key]*attempt{}, unclosed: map[workorder.Key]*attempt{}, byJob: map[uint32]map[workorder.Key]*attempt{},
	}
}

func (t *attemptTable) add(at *attempt) {
	key := at.key()
	t.all[key], t.unclosed[key] = at, at
	if t.byJob[key.Job] == nil {
		t.byJob[key.Job] = map[workorder.Key]*attempt{}
	}
	t.byJob[key.Job][key] = at
}

// reopen is for an attempt whose cleanup is reported once more.
func (t *attemptTable) reopen(at *attempt) {
	if key := at.key(); t.all[key] == at {
		t.unclosed[key] = at
	}
}

func (t *attemptTable) remove(key workorder.Key) (wasLastOfJob bool) {
	delete(t.all, key)
	delete(t.unclosed, key)
	delete(t.byJob[key.Job], key)
	if len(t.byJob[key.Job]) > 0 {
		return false
	}
	delete(t.byJob, key.Job)
	return true
}

// isClosed reports whether the controllers have acknowledged the attempt's cleanup.
func (at *attempt) isClosed() bool { return at.record.GetReaped() && at.record.GetAcknowledged() }

// open yields the attempts that are not closed.
func (t *attemptTable) open() iter.Seq2[workorder.Key, *attempt] {
	return func(yield func(workorder.Key, *attempt) bool) {
		for key, at := range t.unclosed {
			if at.isClosed() {
				delete(t.unclosed, key)
			} else if !yield(key, at) {
				return
			}
		}
	}
}

// openAndThoseOf yields the open attempts, and the closed attempts of some jobs.
func (t *attemptTable) openAndThoseOf(jobs map[uint32]bool) iter.Seq2[workorder.Key, *attempt] {
	return func(yield func(workorder.Key, *attempt) bool) {
		for key, at := range t.open() {
			if !yield(key, at) {
				return
			}
		}
		for job := range jobs {
			for key, at := range t.byJob[job] {
				if at.isClosed() && !yield(key, at) {
					return
				}
			}
		}
	}
}

// hasStep reports whether any step of an open attempt meets a condition.
func (t *attemptTable) hasStep(condition func(*step) bool) bool {
	for _, at := range t.open() {
		for _, s := range at.steps {
			if condition(s) {
				return true
			}
		}
	}
	return false
}

// find returns the step under the highest fence; attempt 0 means the latest that has it.
func (t *attemptTable) find(job, attempt, step uint32) *located {
	var best *located
	for key, at := range t.byJob[job] {
		if attempt != 0 && key.Attempt != attempt {
			continue
		}
		s := at.steps[step]
		if s != nil && (best == nil || workorder.CompareFences(at.record.GetFence(), best.attempt.record.GetFence()) > 0) {
			best = &located{s, at}
		}
	}
	return best
}

// located is a step with its attempt.
type located struct {
	*step
	attempt *attempt
}

// runningAttempt returns a job's attempt if it runs here, else nil; number 0 means any.
func (t *attemptTable) runningAttempt(job, number uint32) *attempt {
	for key, at := range t.all {
		matches := key.Job == job && (number == 0 || key.Attempt == number)
		over := at.ended || at.reaping || at.record.GetReaped()
		if matches && !over && at.record.GetStartBootNs() != 0 {
			return at
		}
	}
	return nil
}

// findRunningJob returns a job with a running step.
func (t *attemptTable) findRunningJob() (job uint32, found bool) {
	for key, at := range t.all {
		for _, s := range at.steps {
			if s.phase == reconcile.PhaseRunning {
				return key.Job, true
			}
		}
	}
	return 0, false
}

// hasUnreapedAttempt protects a job's directory also from a restored cluster that does not know the job yet.
func (t *attemptTable) hasUnreapedAttempt(job uint32) bool {
	for _, at := range t.byJob[job] {
		if at.mayRun() {
			return true
		}
	}
	return false
}

// countItems counts the known steps; an attempt without steps counts as one.
func (t *attemptTable) countItems() int {
	count := 0
	for _, at := range t.all {
		count += max(1, len(at.steps))
	}
	return count
}

// disownSharedDirs keeps a sweep from removing step directories that a later incarnation or placement has taken over: their names
// have only job, attempt and step.
func (t *attemptTable) disownSharedDirs(item finishedItem) {
	for key, other := range t.all {
		sameNames := key.Job == item.key.Job && key.Attempt == item.key.Attempt
		if !sameNames || workorder.CompareFences(other.record.GetFence(), item.attempt.record.GetFence()) <= 0 {
			continue
		}
		for _, s := range item.steps() {
			if other.steps[s.id] != nil {
				s.dir = ""
			}
		}
	}
}

// knownOrder is nil for an attempt without steps, from a restart of the agent until a controller answers.
func (at *attempt) knownOrder(desired []*nodev1.DesiredAttempt) *nodev1.DesiredAttempt {
	return cmp.Or(workorder.Find(desired, at.key()), at.recordedOrder(), at.started)
}
