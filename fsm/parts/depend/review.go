package depend

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/parts/store"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/dependency"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// When a job starts, ends or is requeued, a review visits the jobs whose conditions that can decide. A visit judges all conditions of a
// job, which then leave the index or change their class, so the reviews of the other jobs that it waited for do not find it again.
// A review that meets the end of the entry's budget is stored, and the leader proposes ResolveDependencies until none is left.
//
// Invariant: an open condition whose outcome is known has a stored review, and the job that it names stays in the state.

// ResolveDependencies goes on with the stored reviews. It has a budget of its own, so that no stream of other commands starves them.
func (m *Manager) ResolveDependencies(*logv1.ResolveDependencies) *logv1.Result {
	m.Budget = store.Budget{}
	for r := m.State.FirstDependencyReview(); r != nil && !m.Budget.IsSpent(); r = m.State.FirstDependencyReview() {
		m.Budget.Spend(store.RecordCost)
		m.review(r)
	}
	return &logv1.Result{}
}

// decidesWhole reports whether a change of an element can decide a condition on its whole array. use is the array's after the change.
func decidesWhole(old, now *apiv1.Job, use state.ArrayUse) bool {
	wasEnded, isEnded := state.Ended(old.Status.State), state.Ended(now.Status.State)
	if wasEnded && !isEnded {
		return use.Failed == 0 || use.Active == 1
	}
	isFirstFailure := isEnded && now.Status.State != records.JobCompleted && use.Failed == 1
	isLastToBegin := use.Unbegun == 0 && old.Status.StartTime == nil
	return use.Active == 0 || isFirstFailure || isLastToBegin
}

// reviewWaiters begins the reviews that a job's change calls for.
func (m *Manager) reviewWaiters(change move, now *apiv1.Job) {
	var classes state.ConditionClass
	switch {
	case state.Ended(now.Status.State):
		classes = state.AwaitsStart | state.AwaitsEnd
	case now.Status.State == records.JobRunning:
		classes = state.AwaitsStart
	}
	if state.Ended(change.old.Status.State) { // An adopted job is running again within one command.
		classes |= state.AwaitsRequeue
	}
	if classes == 0 {
		return
	}
	array := now.Status.ArrayJobId
	if array != now.Id {
		m.beginReview(now.Id, classes, "", true)
	}
	if array != 0 {
		m.beginReview(array, classes, now.Status.ArrayIndexes, change.decidesWhole)
	}
}

// beginReview takes in a stored review of the same job, and so begins that again.
func (m *Manager) beginReview(job uint32, classes state.ConditionClass, elements string, isWhole bool) {
	if classes &= m.State.AwaitedClasses(job); classes == 0 {
		return
	}
	r := &logv1.DependencyReview{JobId: job, Classes: uint32(classes), Indexes: elements, DecidesWhole: isWhole}
	if stored := m.State.DependencyReview(job); stored != nil {
		r.Classes |= stored.Classes
		r.DecidesWhole = r.DecidesWhole || stored.DecidesWhole
		if r.Indexes != stored.Indexes { // A range keeps the record small. To visit a job in vain does no harm.
			a, b := elementsOf(r), elementsOf(stored)
			r.Indexes = fmt.Sprintf("%d-%d", min(a.First(), b.First()), max(a.Last(), b.Last()))
		}
	}
	m.review(r)
}

func elementsOf(r *logv1.DependencyReview) indexes.Set {
	elements, _ := indexes.Read(r.Indexes) // Apply wrote it. An empty text gives the empty set.
	return elements
}

// review works on a review while the budget lasts, and stores what is left of it.
func (m *Manager) review(r *logv1.DependencyReview) {
	key := state.DependencyReviewKey(r.JobId)
	from := state.Waiter{Part: r.FromPart, Array: r.FromArray, Job: r.FromJobId}
	for left := r.Classes; left != 0; left &= left - 1 {
		lowest := state.ConditionClass(left & -left)
		if next, isStopped := m.visitWaiters(r, lowest, from); isStopped {
			m.State.PutEntry(&logv1.Entry{Key: key, Revision: m.Revision, Item: &logv1.Entry_DependencyReview{
				DependencyReview: &logv1.DependencyReview{
					JobId: r.JobId, Indexes: r.Indexes, DecidesWhole: r.DecidesWhole, Classes: left,
					FromPart: next.Part, FromArray: next.Array, FromJobId: next.Job,
				},
			}})
			return
		}
		from = state.Waiter{}
	}
	m.State.RemoveEntry(key)
}

// visitWaiters reassesses the jobs with a condition of one class that a review is about. It returns where the budget has stopped it.
func (m *Manager) visitWaiters(r *logv1.DependencyReview, class state.ConditionClass, from state.Waiter) (next state.Waiter, isStopped bool) {
	elements := elementsOf(r)
	for {
		w, found := m.State.NextWaiter(r.JobId, class, from)
		if !found || w.Part > state.PartElement+elements.Last() {
			return w, false
		}
		if m.Budget.IsSpent() {
			return w, true
		}
		m.Budget.Spend(1)
		from = state.Waiter{Part: w.Part, Array: w.Array, Job: w.Job + 1}
		switch {
		case w.Part == state.PartWhole && !r.DecidesWhole:
			from = state.Waiter{Part: state.PartSame}
		case w.Part >= state.PartElement && w.Part-state.PartElement < elements.First():
			from = state.Waiter{Part: state.PartElement + elements.First()}
		case w.Part >= state.PartElement:
			if elements.Contains(w.Part - state.PartElement) {
				m.Reassess(m.State.Job(w.Job))
			}
		case w.Part == state.PartSame && !elements.Empty() && m.State.Job(w.Job).Status.ArrayJobId != 0:
			if next, isStopped := m.visitCorresponding(r.JobId, class, w, elements); isStopped {
				return next, true
			}
			from = state.Waiter{Part: w.Part, Array: w.Array + 1}
		case r.DecidesWhole:
			m.Reassess(m.State.Job(w.Job))
		}
	}
}

// visitCorresponding reassesses some elements of an array that waits under aftercorr, from one of its records on.
func (m *Manager) visitCorresponding(on uint32, class state.ConditionClass, w state.Waiter, elements indexes.Set) (next state.Waiter, isStopped bool) {
	ids := m.State.ElementRecordIDs(w.Array, elements, true)
	slices.Sort(ids)
	first, _ := slices.BinarySearch(ids, w.Job)
	for i, id := range ids[first:] {
		if w.Job = id; i > 0 && m.Budget.IsSpent() {
			return w, true
		}
		m.Budget.Spend(1)
		if waiter, found := m.State.NextWaiter(on, class, w); found && waiter == w {
			m.OnPart(m.State.Job(id), elements, m.Reassess)
		}
	}
	return w, false
}

// reopenRequeued opens the failed conditions again whose jobs were requeued, by this command or by one whose review is stored.
func (m *Manager) reopenRequeued(job *apiv1.Job) *apiv1.Job {
	if !dependency.HasFailed(job.Status.Dependency) {
		return job
	}
	hasReviews := m.State.FirstDependencyReview() != nil
	return cmp.Or(m.openAgain(job, func(c dependency.Condition) bool {
		return m.requeued[c.Job] || hasReviews && m.wasRequeued(c.Job)
	}), job)
}

// wasRequeued reports whether a job or array that has made a condition fail was requeued since.
func (m *Manager) wasRequeued(id uint32) bool {
	if job := m.State.Job(id); job != nil && job.Status.ArrayJobId == 0 && !state.Ended(job.Status.State) {
		return true
	}
	return state.ConditionClass(m.State.DependencyReview(id).GetClasses())&state.AwaitsRequeue != 0
}
