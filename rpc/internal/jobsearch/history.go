package jobsearch

import (
	"cmp"
	"context"
	"slices"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/archive/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// windowBounds limit the history store's part in one search.
type windowBounds struct {
	// records are decoded. summaries include the further elements of an array, which need no decoding and cost a fifth.
	records, summaries int
}

// defaultWindow takes tens of milliseconds, during which other searches wait.
var defaultWindow = windowBounds{records: 2000, summaries: 20_000}

// window has the newest archived jobs that match a query.
type window struct {
	entries []entry
	// jobs has the decoded records by id. Every entry that can describe a row has one.
	jobs map[uint32]*apiv1.Job
	// limitedAt is SearchJobsResponse.history_limited_at.
	limitedAt uint32
}

// needsHistory is false if the view alone shows that no archived job matches.
func (q *query) needsHistory(view *fsm.View) bool {
	latestEnd := view.Archive().GetLatestEndTime()
	if latestEnd == nil || nanoseconds(latestEnd) < q.sinceNs || len(q.Filter.Reasons) > 0 || len(q.Filter.Interventions) > 0 {
		return false
	}
	return len(q.Filter.States) == 0 || slices.ContainsFunc(q.Filter.States, fsm.Ended)
}

// storeSearch returns the conditions that the store tests by its columns.
func (q *query) storeSearch(view *fsm.View) store.Search {
	filter := q.Filter
	search := store.Search{
		BeforeID: min(cmp.Or(q.HistoryBefore, view.NextJobID()), view.NextJobID()), ArrayID: filter.ArrayJobId,
		UIDs: q.userUIDs, Accounts: filter.Accounts, States: filter.States, NameContains: string(q.namePart), Visible: q.visible,
	}
	if filter.Mine {
		search.UIDs = []uint32{q.callerUID}
	}
	if filter.EndedSince != nil {
		search.EndedSince = filter.EndedSince.AsTime()
	}
	if filter.SubmittedBefore != nil {
		search.SubmittedBefore = filter.SubmittedBefore.AsTime()
	}
	return search
}

// needsEveryRecord is false if the newest record of an array decides for the others that the store has selected.
func (q *query) needsEveryRecord() bool {
	filter := q.Filter
	return filter.ArrayJobId != 0 || filter.Node != "" || filter.Reservation != "" || len(filter.Partitions) > 0
}

// loadWindow leaves out the jobs that the view has too, because the view's version counts.
func loadWindow(ctx context.Context, history *store.Store, view *fsm.View, q *query, bounds windowBounds) (window, error) {
	var toDecode []uint32
	var siblings []store.Summary
	seenArrays := map[uint32]bool{}
	limitedAt, err := history.SearchJobs(ctx, q.storeSearch(view), func(job store.Summary) bool {
		isSibling := job.ArrayID != 0 && seenArrays[job.ArrayID] && !q.needsEveryRecord()
		switch {
		case view.Job(job.ID) != nil:
		case len(toDecode)+len(siblings) == bounds.summaries:
			return false
		case isSibling:
			siblings = append(siblings, job)
		case len(toDecode) == bounds.records:
			return false
		default:
			toDecode = append(toDecode, job.ID)
			seenArrays[job.ArrayID] = true
		}
		return true
	})
	w := window{jobs: map[uint32]*apiv1.Job{}, limitedAt: limitedAt}
	if err != nil || len(toDecode) == 0 {
		return w, err
	}
	if err := w.decodeRecords(ctx, history, view, q, toDecode); err != nil {
		return w, err
	}
	w.addSiblings(siblings)
	return w, nil
}

func (w *window) decodeRecords(ctx context.Context, history *store.Store, view *fsm.View, q *query, ids []uint32) error {
	var classes classSet
	ranOnNode := q.nodeTest(view)
	return history.ScanJobs(ctx, store.Query{JobIDs: ids}, func(record *logv1.ArchivedJob) bool {
		e := classes.entryOf(record.Job)
		if q.matchesClass(e.class) && (ranOnNode == nil || ranOnNode(slices.Values(record.Attempts))) {
			w.entries = append(w.entries, e)
			w.jobs[e.id] = record.Job
		}
		return true
	})
}

// addSiblings adds the elements of the arrays whose decoded record matches. They only count, so they have no name or class.
func (w *window) addSiblings(siblings []store.Summary) {
	matching := map[uint32]bool{}
	for _, e := range w.entries {
		matching[e.array] = true
	}
	for _, job := range siblings {
		if matching[job.ArrayID] {
			w.entries = append(w.entries, entry{
				id: job.ID, array: job.ArrayID, jobs: countJobs(job.ArrayIndexes), state: job.State,
				submitNs: job.SubmitNs, startNs: job.StartNs, endNs: job.EndNs,
			})
		}
	}
}
