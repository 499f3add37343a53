package jobsearch

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"unicode"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/priority"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
)

var hostLists = map[string][]string{"n1": {"n1"}, "n2": {"n2"}, "n[1-2]": {"n1", "n2"}, "n3,unknown,n1": {"n1", "n3"}}

func TestAMalformedHostListIsRefused(t *testing.T) {
	for _, list := range []string{"n[1-", "n[2-1]", "n[1-70000]", "n[1-999999999]"} {
		if _, message := Validate(&queryv1.SearchJobsRequest{Filter: &queryv1.JobSearchFilter{Node: list}}); !strings.Contains(message, "host list") {
			t.Errorf("%s: got %q", list, message)
		}
	}
}

// twin answers a search as the proto's comments describe it: from whole records, with no index, window or sharing.
type twin struct {
	*world
	caller *apiv1.Principal
	*queryv1.SearchJobsRequest
	// limitedAt is the id below which archived jobs are left out.
	limitedAt uint32
}

func (d twin) isSearched(job *apiv1.Job) bool {
	if d.view.Job(job.Id) != nil {
		return d.HistoryBefore == 0
	}
	return job.Id >= d.limitedAt && (d.HistoryBefore == 0 || job.Id < d.HistoryBefore)
}

func (d twin) matchesButForState(record *logv1.ArchivedJob) bool {
	job, f := record.Job, d.Filter
	inPartitions := []string{job.Status.Partition}
	if job.Status.State == pending || job.Status.Attempt == 0 {
		inPartitions = append(inPartitions, job.Spec.Partitions...)
	}
	var nodes []string
	for _, attempt := range record.Attempts {
		nodes = append(nodes, fmt.Sprint("n", attempt.Placement.Groups[0].Nodes[0]))
	}
	lower := func(r rune) rune {
		if r > unicode.MaxASCII {
			return r
		}
		return unicode.ToLower(r)
	}
	return !slices.Contains([]bool{
		d.isSearched(job),
		access.MaySeeJob(d.view, d.caller, job),
		!f.Mine || job.Owner.Uid == d.caller.Uid,
		f.Users == nil || slices.Contains(f.Users, job.Owner.User),
		f.Accounts == nil || slices.Contains(f.Accounts, job.Spec.Account),
		f.Partitions == nil || slices.ContainsFunc(inPartitions, func(p string) bool { return slices.Contains(f.Partitions, p) }),
		f.Node == "" || slices.ContainsFunc(nodes, func(node string) bool { return slices.Contains(hostLists[f.Node], node) }),
		f.Reservation == "" || strings.Contains(","+job.Spec.Reservation+",", ","+f.Reservation+","),
		strings.Contains(strings.Map(lower, job.Spec.Name), strings.Map(lower, f.NameContains)),
		f.EndedSince == nil || job.Status.EndTime == nil || job.Status.EndTime.Seconds >= f.EndedSince.Seconds,
		f.SubmittedBefore == nil || job.Status.SubmitTime.Seconds < f.SubmittedBefore.Seconds,
		f.ArrayJobId == 0 || job.Status.ArrayJobId == f.ArrayJobId,
	}, false)
}

func (d twin) matchesState(status *apiv1.JobStatus) bool {
	if d.Filter.States != nil && !slices.Contains(d.Filter.States, status.State) {
		return false
	}
	return d.Filter.Reasons == nil || (status.State == pending && slices.Contains(d.Filter.Reasons, status.Reason))
}

func (d twin) rowOf(job *apiv1.Job) *queryv1.JobRow {
	status := job.Status
	row := &queryv1.JobRow{
		JobId: job.Id, Name: job.Spec.Name, User: job.Owner.User, Account: job.Spec.Account, Partition: status.Partition,
		State: status.State, Reason: status.Reason, Priority: status.Priority, Nodes: status.NumNodes, Gpus: status.NumGpus,
		SubmitTime: status.SubmitTime, StartTime: status.StartTime, EndTime: status.EndTime, Restarts: status.Restarts,
		ExitCode: status.ExitCode, ArrayJobId: status.ArrayJobId, ArrayIndexes: status.ArrayIndexes,
	}
	if status.State == pending || status.Attempt == 0 {
		row.StartTime, row.Nodes = nil, job.Spec.Resources.NodesMin
		row.Gpus = row.Nodes * job.Spec.Resources.GpusPerNode
	}
	if status.State == pending && priority.Weighed(d.view.Settings()) {
		row.Priority = priority.ScaleAt(d.view, nil, d.view.StateTime().Unix()).Of(job)
	}
	if fsm.Ended(status.State) {
		row.Priority = 0
	}
	return row
}

func (d twin) arrayRowOf(elements []*apiv1.Job) *queryv1.JobRow {
	slices.SortFunc(elements, func(a, b *apiv1.Job) int {
		return cmp.Or(cmp.Compare(min(a.Status.State, completed), min(b.Status.State, completed)), cmp.Compare(b.Id, a.Id))
	})
	row := d.rowOf(elements[0])
	for _, job := range elements {
		other := d.rowOf(job)
		if other.SubmitTime.Seconds < row.SubmitTime.Seconds {
			row.SubmitTime = other.SubmitTime
		}
		if row.StartTime == nil || (other.StartTime != nil && other.StartTime.Seconds < row.StartTime.Seconds) {
			row.StartTime = other.StartTime
		}
		if row.EndTime != nil && other.EndTime.Seconds > row.EndTime.Seconds {
			row.EndTime = other.EndTime
		}
	}
	row.JobId, row.ArrayJobId, row.ArrayIndexes = row.ArrayJobId, 0, ""
	row.Elements, row.ElementsIncomplete = countStates(elements), row.JobId < d.limitedAt
	return row
}

func countWhere(jobs []*apiv1.Job, test func(*apiv1.JobStatus) bool) (count uint64) {
	for _, job := range jobs {
		if test(job.Status) {
			count += uint64(max(1, state.Elements(job).Count()))
		}
	}
	return count
}

func countStates(jobs []*apiv1.Job) (list []*queryv1.JobStateCount) {
	for _, jobState := range states {
		if count := countWhere(jobs, func(s *apiv1.JobStatus) bool { return s.State == jobState }); count > 0 {
			list = append(list, &queryv1.JobStateCount{State: jobState, Jobs: count})
		}
	}
	return list
}

func (d twin) compare(a, b *queryv1.JobRow) int {
	direction := 1
	if d.Descending {
		direction = -1
	}
	byTime := func(a, b *timestamppb.Timestamp) int {
		if a == nil || b == nil {
			return direction * cmp.Compare(b.GetSeconds(), a.GetSeconds())
		}
		return cmp.Compare(a.Seconds, b.Seconds)
	}
	byID := cmp.Compare(a.JobId, b.JobId)
	if d.Filter.ArrayJobId != 0 {
		first := func(row *queryv1.JobRow) uint32 {
			return state.Elements(&apiv1.Job{Status: &apiv1.JobStatus{ArrayIndexes: row.ArrayIndexes}}).First()
		}
		byID = cmp.Compare(first(a), first(b))
	}
	byKey := []int{
		0, byTime(a.SubmitTime, b.SubmitTime), byTime(a.StartTime, b.StartTime), byTime(a.EndTime, b.EndTime),
		cmp.Or(cmp.Compare(a.Priority, b.Priority), -byID), cmp.Compare(a.Nodes, b.Nodes), cmp.Compare(a.Gpus, b.Gpus),
		cmp.Compare(a.Name, b.Name), cmp.Compare(a.User, b.User), cmp.Compare(a.State, b.State),
	}
	return direction * cmp.Or(byKey[d.Sort], byID)
}

func (d twin) answer() *queryv1.SearchJobsResponse {
	var matches, unfinished []*apiv1.Job
	var rows []*queryv1.JobRow
	arrays := map[uint32][]*apiv1.Job{}
	for _, record := range d.records {
		job := record.Job
		if !d.matchesButForState(record) {
			continue
		}
		if !fsm.Ended(job.Status.State) {
			unfinished = append(unfinished, job)
		}
		if !d.matchesState(job.Status) {
			continue
		}
		matches = append(matches, job)
		if array := job.Status.ArrayJobId; array != 0 && d.Filter.ArrayJobId == 0 {
			arrays[array] = append(arrays[array], job)
		} else {
			rows = append(rows, d.rowOf(job))
		}
	}
	for _, elements := range arrays {
		rows = append(rows, d.arrayRowOf(elements))
	}
	slices.SortFunc(rows, d.compare)
	response := &queryv1.SearchJobsResponse{
		TotalRows: uint32(len(rows)), States: countStates(matches), Unfinished: countStates(unfinished),
		HistoryLimitedAt: d.limitedAt, Restricted: !access.SeesAllJobs(d.view, d.caller),
	}
	for _, reason := range reasons {
		if count := countWhere(matches, func(s *apiv1.JobStatus) bool { return s.State == pending && s.Reason == reason }); count > 0 {
			response.Reasons = append(response.Reasons, &queryv1.JobReasonCount{Reason: reason, Jobs: count})
		}
	}
	rows = rows[min(len(rows), int(d.Offset)):]
	response.Rows = rows[:min(len(rows), int(cmp.Or(d.Limit, 50)))]
	return response
}

func randomRequest(random *rand.Rand, arrays []uint32) *queryv1.SearchJobsRequest {
	f := &queryv1.JobSearchFilter{}
	request := &queryv1.SearchJobsRequest{
		Filter: f, Sort: queryv1.JobSortKey(random.IntN(len(queryv1.JobSortKey_name))), Descending: random.IntN(2) == 0,
		Limit: pick(random, []uint32{0, 1, 4, 500}), Offset: pick(random, []uint32{0, 0, 3, 1 << 31}),
	}
	conditions := []func(){
		func() { f.States = append(f.States, pick(random, states), pick(random, states)) },
		func() { f.Mine = true },
		func() { f.Users = append(f.Users, pick(random, owners).Name) },
		func() { f.Accounts = append(f.Accounts, pick(random, accounts)) },
		func() { f.Partitions = append(f.Partitions, pick(random, partitions)) },
		func() { f.Reasons = append(f.Reasons, pick(random, reasons)) },
		func() { f.Node = pick(random, []string{"n1", "n2", "unknown", "n[1-2]", "n3,unknown,n1"}) },
		func() { f.Reservation = "demo" },
		func() { f.NameContains = pick(random, []string{"TRAIN", "llm", "ÜN", "ün", "%_", "a"}) },
		func() { f.EndedSince = hour(20 + random.IntN(12)) },
		func() { f.SubmittedBefore = hour(random.IntN(12)) },
		func() { f.ArrayJobId = pick(random, arrays) },
		func() { request.HistoryBefore = 1 + random.Uint32N(15_000) },
	}
	for range random.IntN(4) {
		conditions[random.IntN(len(conditions))]()
	}
	return request
}

func TestSearchesAnswerAsADumbTwinDoes(t *testing.T) {
	callers := []*apiv1.Principal{root, ann, bob, cleo, user("ann", ann.Uid, "vision"), user("cleo", cleo.Uid, "video"), user("root", 0, "speech")}
	for seed := range uint64(4) {
		random := rand.New(rand.NewPCG(seed, 0))
		w := newWorld(t)
		arrays := w.populate(random)
		settings := &apiv1.Settings{PrivateJobs: seed%2 == 1}
		if seed >= 2 {
			settings.Priority = &apiv1.PrioritySettings{AgeWeight: 1000, JobSizeWeight: 1000}
			w.searcher.window = windowBounds{records: 8, summaries: 11}
		}
		w.configure(settings)
		limited := 0
		for range 150 {
			request := randomRequest(random, arrays)
			for _, caller := range callers { // in turn, so that a wrongly shared answer shows
				got := w.search(caller, request)
				want := twin{w, caller, request, got.HistoryLimitedAt}.answer()
				if !proto.Equal(got, want) {
					t.Fatalf("seed %d, caller %v, request %v\ngot %s\nwant %s", seed, caller, request, prototext.Format(got), prototext.Format(want))
				}
				if got.HistoryLimitedAt != 0 {
					limited++
				}
			}
		}
		if hasSmallWindow := seed >= 2; hasSmallWindow != (limited > 0) {
			t.Errorf("seed %d: %d answers were limited", seed, limited)
		}
	}
}
