package depend

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/store"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Target is a job, a whole array, or some elements of one that a command names.
type Target struct {
	Id      uint32
	Records []uint32
	// Some are the elements that are meant, of an array of which not all are.
	Some indexes.Set
	// Many: nobody is told that single ones were in no state for it, as long as others were.
	Many bool
	// indexes is Some as the command has written it.
	indexes string
}

// ResolveTargets resolves what a command names. The id of an array means all of its elements; active: those that have not ended, if there are any.
func (m *Manager) ResolveTargets(ids []uint32, elements []*apiv1.ArrayElements, active bool) ([]Target, []*apiv1.ErrorDetail) {
	all := make([]Target, 0, len(ids)+len(elements))
	var refusals []*apiv1.ErrorDetail
	for i, id := range ids {
		t := Target{Id: id, Records: ids[i : i+1]}
		use := m.State.ArrayUse(id)
		isArray := use.Active > 0 || (use.Ended > 0 && !active)
		if isArray && !access.IsHiddenID(m.View(), m.Caller(), id) {
			t.Records, t.Many = m.State.ArrayRecordIDs(id, active), true
		}
		all = append(all, t)
	}
	for _, e := range elements {
		set, err := indexes.Read(e.Indexes)
		if err != nil {
			refusals = append(refusals, txn.Refuse("ARRAY_INVALID", txn.JobSubject(e.JobId), "the elements %.100q of job %d can't be read: %s", e.Indexes, e.JobId, err))
			continue
		}
		t := Target{Id: e.JobId, Records: m.State.ElementRecordIDs(e.JobId, set, active), Some: set, Many: set.First() != set.Last(), indexes: e.Indexes}
		isGone := len(t.Records) == 0 && !t.isAt(m.Bookmark())
		if isGone || access.IsHiddenID(m.View(), m.Caller(), e.JobId) {
			refusals = append(refusals, m.noElement(e.JobId, set))
			continue
		}
		all = append(all, t)
	}
	return all, refusals
}

// noElement says why nothing can be done with elements.
func (m *Manager) noElement(array uint32, set indexes.Set) *apiv1.ErrorDetail {
	subject := "job " + elementName(array, set)
	if len(m.State.ElementRecords(array, set, false)) > 0 && !access.IsHiddenID(m.View(), m.Caller(), array) {
		return txn.Refuse("JOB_ENDED", subject, "job %s has ended already", elementName(array, set))
	}
	return txn.Refuse("JOB_UNKNOWN", subject, "job %s does not exist", elementName(array, set))
}

// elementName writes elements as Slurm does: "17_3", "17_[2-5]".
func elementName(array uint32, set indexes.Set) string {
	if set.First() == set.Last() {
		return txn.JobSubject(array)[len("job "):] + "_" + set.String()
	}
	return txn.JobSubject(array)[len("job "):] + "_[" + set.List(shownElements) + "]"
}

// shownElements is how long a list of elements in a message may be.
const shownElements = 64

// Bookmark returns nil unless the command may stop early.
func (m *Manager) Bookmark() *logv1.Bookmark {
	return cmp.Or(m.Command.GetCancelJobs().GetBookmark(), m.Command.GetUpdateJobs().GetBookmark())
}

// isAt reports whether an earlier command has stopped within the target.
func (t Target) isAt(b *logv1.Bookmark) bool {
	return b.GetFromRecord() != 0 && b.JobId == t.Id && b.Indexes == t.indexes
}

// ChangeEach changes the records that a command names, and tells which of what was named changed. A command with a bookmark stops
// when the entry's budget is spent, but not before its first record.
func (m *Manager) ChangeEach(targets []Target, refusals []*apiv1.ErrorDetail, change func(*apiv1.Job) *apiv1.ErrorDetail) *logv1.Result {
	result, bookmark := &logv1.Result{Refusals: refusals}, m.Bookmark()
	for i, t := range targets {
		if bookmark != nil && i > 0 && m.Budget.IsSpent() {
			result.Remainder = remainderOf(targets[i:], &logv1.Bookmark{})
			break
		}
		var from *logv1.Bookmark
		if i == 0 && t.isAt(bookmark) {
			from = bookmark
		}
		if stop := m.changeTarget(t, from, change, result); stop != nil {
			result.Remainder = remainderOf(targets[i:], stop)
			break
		}
	}
	return result
}

// changeTarget changes a target's records from a bookmark on, which may be nil. It returns where it has stopped, if it has.
func (m *Manager) changeTarget(t Target, from *logv1.Bookmark, change func(*apiv1.Job) *apiv1.ErrorDetail, result *logv1.Result) (stop *logv1.Bookmark) {
	mayStop := m.Bookmark() != nil
	if mayStop { // An element that is placed between two commands gets a higher id than all others, and so is not missed.
		t.Records = slices.DeleteFunc(slices.Clone(t.Records), func(id uint32) bool { return id < from.GetFromRecord() })
		slices.Sort(t.Records)
	}
	done, limited := from.GetHasChanged(), false
	var failed []*apiv1.ErrorDetail
	for i, id := range t.Records {
		if mayStop && i > 0 && m.Budget.IsSpent() {
			stop = &logv1.Bookmark{JobId: t.Id, Indexes: t.indexes, FromRecord: id, HasChanged: done}
			break
		}
		if refusal := m.changeRecord(t, id, change); refusal == nil {
			done = true
		} else if refusal.Reason == "LIMIT_EXCEEDED" && m.State.Level() >= level.LimitsPerPartition { // That some have begun or ended is expected; this is not.
			failed, limited = append(failed[:0], refusal), true
		} else if len(failed) == 0 {
			failed = append(failed, refusal)
		}
	}
	if done && !from.GetHasChanged() {
		result.JobIds = append(result.JobIds, t.Id)
	}
	if hasFailed := !done && stop == nil; hasFailed || !t.Many || limited {
		result.Refusals = append(result.Refusals, failed...)
	}
	return stop
}

func (m *Manager) changeRecord(t Target, id uint32, change func(*apiv1.Job) *apiv1.ErrorDetail) *apiv1.ErrorDetail {
	newDependencies := m.Command.GetUpdateJobs().GetRequest().GetDependency().GetDependencies()
	job, refusal := access.OwnedJob(m.Tx, id)
	m.Budget.Spend(store.RecordCost + len(job.GetSpec().GetDependencies()) + len(newDependencies) + int(job.GetStatus().GetNumNodes()))
	switch {
	case refusal != nil:
		return refusal
	case t.Some.Empty():
		return change(job)
	default:
		return m.OnElements(job, t.Some, change)
	}
}

func remainderOf(targets []Target, bookmark *logv1.Bookmark) *logv1.Remainder {
	rest := &logv1.Remainder{Bookmark: bookmark}
	for _, t := range targets {
		if t.Some.Empty() {
			rest.JobIds = append(rest.JobIds, t.Id)
		} else {
			rest.Elements = append(rest.Elements, &apiv1.ArrayElements{JobId: t.Id, Indexes: t.indexes})
		}
	}
	return rest
}
