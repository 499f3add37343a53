package jobsearch

import (
	"slices"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/archive/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
)

// search is one query's pass over an index and a window of the history.
type search struct {
	*query
	index    *index
	archived window

	ranking                     ranking
	arrays                      map[uint32]*arrayGroup
	states, reasons, unfinished counts
}

// answer returns the response without its ReadInfo.
func (q *query) answer(x *index, archived window) *queryv1.SearchJobsResponse {
	s := &search{query: q, index: x, archived: archived, arrays: map[uint32]*arrayGroup{}}
	s.ranking = ranking{key: q.Sort, descending: q.Descending, priorityOf: x.priorityOf, keep: int(q.Offset) + int(q.Limit)}
	if q.HistoryBefore == 0 {
		s.scanIndex()
	}
	for i := range archived.entries {
		s.addMatch(&archived.entries[i])
	}
	for _, group := range s.arrays {
		s.ranking.add(group.row())
	}
	response := &queryv1.SearchJobsResponse{
		TotalRows: s.ranking.total, States: s.states.byState(), Reasons: s.reasons.byReason(), Unfinished: s.unfinished.byState(),
		HistoryLimitedAt: archived.limitedAt, Restricted: q.visible != nil,
	}
	rows := s.ranking.sorted()
	for _, row := range rows[min(int(q.Offset), len(rows)):] {
		response.Rows = append(response.Rows, s.describe(row.entry))
	}
	return response
}

func (s *search) scanIndex() {
	view, entries := s.index.view, s.index.entries
	classMatches := make([]bool, len(s.index.classes.byKey))
	for _, c := range s.index.classes.byKey {
		classMatches[c.number] = s.matchesClass(c)
	}
	ranOnNode := s.nodeTest(view)
	inOrder := slices.All(entries)
	if s.ranking.prefersNewest() {
		inOrder = slices.Backward(entries)
	}
	for i := range inOrder {
		e := &entries[i]
		if !classMatches[e.class.number] || !s.matchesJob(e) {
			continue
		}
		if ranOnNode != nil && !(e.wasPlaced && ranOnNode(view.Attempts(e.id))) {
			continue
		}
		if !fsm.Ended(e.state) {
			s.unfinished.add(int32(e.state), e.jobs)
		}
		if s.matchesState(e) {
			s.addMatch(e)
		}
	}
}

func (s *search) addMatch(e *entry) {
	s.states.add(int32(e.state), e.jobs)
	if e.state == pending {
		s.reasons.add(int32(e.reason), e.jobs)
	}
	switch {
	case e.array == 0:
		s.ranking.add(e)
	case s.Filter.ArrayJobId != 0:
		element := *e
		element.order = firstIndex(s.jobOf(e).Status.ArrayIndexes)
		s.ranking.add(&element)
	default:
		group := s.arrays[e.array]
		if group == nil {
			group = &arrayGroup{}
			s.arrays[e.array] = group
		}
		group.add(e)
	}
}

func (s *search) jobOf(e *entry) *apiv1.Job {
	if job := s.archived.jobs[e.id]; job != nil {
		return job
	}
	return s.index.view.Job(e.id)
}

func (s *search) describe(e *entry) *queryv1.JobRow {
	status := s.jobOf(e).Status
	row := &queryv1.JobRow{
		JobId: e.id, Name: e.name, User: e.class.user, Account: e.class.account, Partition: e.class.partition,
		State: e.state, Reason: e.reason, Priority: s.index.priorityOf(e), Nodes: e.nodes, Gpus: e.gpus,
		Suspended:  e.state == apiv1.JobState_JOB_STATE_RUNNING && status.Suspension.GetSince() != nil,
		SubmitTime: timestampOf(e.submitNs), StartTime: timestampOf(e.startNs), EndTime: timestampOf(e.endNs),
		Restarts: status.Restarts, ExitCode: status.ExitCode, ExitSignal: status.ExitSignal,
	}
	if group := s.arrays[e.array]; group != nil {
		row.JobId, row.Elements = e.array, group.states.byState()
		row.ElementsIncomplete = e.array < s.archived.limitedAt // no element has a lower id than its array
	} else {
		row.ArrayJobId, row.ArrayIndexes, row.Suspension = e.array, status.ArrayIndexes, suspensionOf(status)
		if status.Completing && e.state != pending { // Its run time is over, although its nodes have not confirmed cleanup.
			row.EndTime = status.EndTime
		}
	}
	return row
}

// suspensionOf leaves out the jobs for which a job was suspended, which may be private.
func suspensionOf(status *apiv1.JobStatus) *apiv1.Suspension {
	if status.Suspension == nil {
		return nil
	}
	return &apiv1.Suspension{Since: status.Suspension.Since, BeforeMs: status.Suspension.BeforeMs}
}

// visibilityOf tabulates access.MaySeeJobsOf for a user, so that the history store can apply it and callers can be compared. It
// returns nil if no job is hidden. The lists are sorted.
func visibilityOf(view *fsm.View, caller *apiv1.Principal) *store.Visibility {
	if access.SeesAllJobs(view, caller) {
		return nil
	}
	visible := &store.Visibility{UID: caller.Uid, OwnAccounts: slices.Clone(caller.Accounts)}
	isRestrictedToken := len(caller.Accounts) > 0
	anotherUID := caller.Uid + 1
	for item := range view.Entries(state.EntryAccount) {
		account := item.GetAccount().GetName()
		if access.MaySeeJobsOf(view, caller, anotherUID, account) {
			visible.SharedAccounts = append(visible.SharedAccounts, account)
		}
		if isRestrictedToken && access.MaySeeJobsOf(view, caller, caller.Uid, account) {
			visible.OwnAccounts = append(visible.OwnAccounts, account)
		}
	}
	slices.Sort(visible.OwnAccounts)
	slices.Sort(visible.SharedAccounts)
	return visible
}

func isVisible(visible *store.Visibility, c *class) bool {
	if visible == nil {
		return true
	}
	if _, isShared := slices.BinarySearch(visible.SharedAccounts, c.account); isShared {
		return true
	}
	_, isOwnAccount := slices.BinarySearch(visible.OwnAccounts, c.account)
	return c.uid == visible.UID && (isOwnAccount || len(visible.OwnAccounts) == 0)
}
