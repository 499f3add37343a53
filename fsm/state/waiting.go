package state

import (
	"cmp"
	"fmt"
	"iter"
	"slices"

	"github.com/muster-hpc/muster/proto/dependency"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// ConditionClass says which change of a job matters to a condition on it. The classes are bits, and DependencyReview stores them.
type ConditionClass uint32

const (
	// AwaitsRequeue is a condition that has failed.
	AwaitsRequeue ConditionClass = 1 << iota
	// AwaitsStart is an open condition of the kind "after" or "afterready".
	AwaitsStart
	// AwaitsEnd is any other open condition.
	AwaitsEnd
)

const (
	// PartWhole: the job, or all elements of the array. PartSame: the element with the same index.
	PartWhole, PartSame = 0, 1
	// PartElement is added to the index of a single element.
	PartElement = 2
)

// Waiter is a job that waits for a part of another. The fields are in the order by which waiters are sorted.
type Waiter struct {
	// Part is one of the constants above. Array is the waiting job's place in the order of submission.
	Part, Array, Job uint32
}

// Compare orders the waiters of one job.
func (w Waiter) Compare(o Waiter) int {
	return cmp.Or(cmp.Compare(w.Part, o.Part), cmp.Compare(w.Array, o.Array), cmp.Compare(w.Job, o.Job))
}

// waiter is a key of the index of waiting jobs.
type waiter struct {
	on uint64 // a job's id with a class, or the name of a singleton
	Waiter
}

// onJob puts the class above holdsOutputsOf.
func onJob(job uint32, class ConditionClass) uint64 { return uint64(class)<<33 | uint64(job) }

func compareWaiters(a, b waiter) int {
	if a.on != b.on {
		return cmp.Compare(a.on, b.on)
	}
	return a.Compare(b.Waiter)
}

func lessWaiter(a, b waiter) bool { return compareWaiters(a, b) < 0 }

// waits returns the conditions for which a job still waits.
func waits(j *apiv1.Job) []dependency.Condition {
	if j == nil || j.Status.Dependency == "" || j.Status.State != apiv1.JobState_JOB_STATE_PENDING {
		return nil
	}
	all, _, err := dependency.Parse(j.Status.Dependency)
	if err != nil {
		panic(fmt.Sprintf("fsm/state: job %d has the dependency %q: %v", j.Id, j.Status.Dependency, err)) // Apply writes it, and job reads it.
	}
	return all
}

func classOfCondition(c dependency.Condition) ConditionClass {
	switch {
	case c.Never:
		return AwaitsRequeue
	case c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_AFTER, c.IsOnReadiness():
		return AwaitsStart
	default:
		return AwaitsEnd
	}
}

func waiterOf(j *apiv1.Job, c dependency.Condition) waiter {
	w := waiter{onJob(c.Job, classOfCondition(c)), Waiter{Array: Array(j), Job: j.Id}}
	switch {
	case c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_SINGLETON:
		w.on = nameOf(j)
	case c.One:
		w.Part = PartElement + c.Element
	case c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_CORRESPONDING:
		w.Part = PartSame
	}
	return w
}

// waiterKeys returns the keys of a job's conditions, sorted and each once. The job may be nil.
func waiterKeys(j *apiv1.Job) []waiter {
	conditions := waits(j)
	keys := make([]waiter, len(conditions))
	for i, c := range conditions {
		keys[i] = waiterOf(j, c)
	}
	slices.SortFunc(keys, compareWaiters)
	return slices.Compact(keys)
}

// indexWaits brings the index of those that wait up to a job's change. One of them may be nil.
func (s *State) indexWaits(old, now *apiv1.Job) {
	if old != nil && now != nil && old.Status.Dependency == now.Status.Dependency && old.Status.State == now.Status.State && old.Spec.Name == now.Spec.Name {
		return
	}
	s.replaceWaiters(waiterKeys(old), waiterKeys(now))
}

// replaceWaiters writes only the difference between two sorted lists: mostly one of a job's many conditions has changed.
func (s *State) replaceWaiters(before, after []waiter) {
	for _, key := range after {
		for len(before) > 0 && lessWaiter(before[0], key) {
			s.waiting.Delete(before[0])
			before = before[1:]
		}
		if len(before) > 0 && before[0] == key {
			before = before[1:]
		} else {
			s.waiting.Put(key)
		}
	}
	for _, key := range before {
		s.waiting.Delete(key)
	}
}

// NextWaiter returns the first waiter from a position on that has a condition of a class on a job or array.
func (v *View) NextWaiter(job uint32, class ConditionClass, from Waiter) (Waiter, bool) {
	on := onJob(job, class)
	for w := range v.waiting.From(waiter{on, from}) {
		return w.Waiter, w.on == on
	}
	return Waiter{}, false
}

// AwaitedClasses returns the classes of the conditions that pending jobs have on a job or array.
func (v *View) AwaitedClasses(job uint32) (classes ConditionClass) {
	for _, class := range [...]ConditionClass{AwaitsRequeue, AwaitsStart, AwaitsEnd} {
		if _, found := v.NextWaiter(job, class, Waiter{}); found {
			classes |= class
		}
	}
	return classes
}

// IsAwaited reports whether an open condition names a job or its array.
func (v *View) IsAwaited(j *apiv1.Job) bool {
	return (v.AwaitedClasses(j.Id)|v.AwaitedClasses(Array(j)))&^AwaitsRequeue != 0
}

// WaitingFor returns the ids of the jobs that wait for a job or array as a whole, for the elements of the array that have the same index as theirs,
// and for any of some elements of it. Failed conditions count too.
func (v *View) WaitingFor(job uint32, elements indexes.Set) (whole, same, some []uint32) {
	var all []Waiter
	for _, class := range [...]ConditionClass{AwaitsRequeue, AwaitsStart, AwaitsEnd} {
		on := onJob(job, class)
		for w := range v.waiting.From(waiter{on: on}) {
			if w.on != on || w.Part > PartElement+elements.Last() {
				break
			}
			all = append(all, w.Waiter)
		}
	}
	slices.SortFunc(all, Waiter.Compare)
	for _, w := range slices.Compact(all) {
		switch {
		case w.Part == PartWhole:
			whole = append(whole, w.Job)
		case w.Part == PartSame:
			same = append(same, w.Job)
		case elements.Contains(w.Part - PartElement):
			some = append(some, w.Job)
		}
	}
	return whole, same, some
}

// Singletons yields the jobs that wait until no earlier one of their name and user is left, of the name and user of a job, in the order of submission.
func (v *View) Singletons(j *apiv1.Job) iter.Seq[*apiv1.Job] {
	name := nameOf(j)
	return func(yield func(*apiv1.Job) bool) {
		for w := range v.waiting.From(waiter{on: name}) {
			if w.on != name || !yield(v.Job(w.Job)) {
				return
			}
		}
	}
}

// DependencyReviewKey returns the key of the review of the jobs that wait for a job or array. Keys sort as ids do.
func DependencyReviewKey(job uint32) string {
	return EntryDependencyReview.Key(fmt.Sprintf("%08x", job))
}

// DependencyReview returns what is left to do for the jobs that wait for a job or array; nil if they are up to date.
func (v *View) DependencyReview(job uint32) *logv1.DependencyReview {
	return v.Entry(DependencyReviewKey(job)).GetDependencyReview()
}

// FirstDependencyReview returns the review of the lowest job id; nil if there is none.
func (v *View) FirstDependencyReview() *logv1.DependencyReview {
	for entry := range v.Entries(EntryDependencyReview) {
		return entry.GetDependencyReview()
	}
	return nil
}
