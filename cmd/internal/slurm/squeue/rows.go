package squeue

import (
	"context"
	"math"
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/format"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/spool"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// readRecords asks for jobs or steps, and formats those that are wanted. nil means that none of the jobs that were named exists.
func (q *query) readRecords(ctx context.Context, s *session.Session, cluster session.Cluster) (*spool.Records, *record.View, error) {
	wide := q.layout.NeedsFull() || slices.ContainsFunc(q.keys, func(k format.SortKey) bool { return letters[k.Letter].Full })
	request := &apiv1.ListJobsRequest{Filter: q.filter, Brief: !q.options.Has("json") && !wide, Steps: q.steps}
	if !q.filter.GetActive() && q.named == 0 && !q.steps {
		q.filter.EndedSince = fetch.Recent(s.Now())
	}
	var view *record.View
	records, listed := &spool.Records{}, 0
	err := fetch.EachPageOrStale(ctx, cluster, request, s.Stderr, func(page *fetch.Listing) (err error) {
		if view == nil {
			if view, err = q.newView(ctx, s, cluster, request.Read); err != nil {
				return err
			}
			view.Now = page.Now
		}
		if err := q.completeView(ctx, cluster, view, page.Jobs, request.Read); err != nil {
			return err
		}
		listed += len(page.Jobs)
		return spool.AddPage(records, q.rows(ctx, cluster, page, view), sortKey(q.keys, q.steps), q.formatter())
	})
	if err == nil && q.named > 0 && listed == 0 {
		if exists, err := q.exists(ctx, cluster); !exists {
			return nil, view, err
		}
	}
	return records, view, err
}

// newView follows the first page, whose answer has told the cluster's name.
func (q *query) newView(ctx context.Context, s *session.Session, cluster session.Cluster, read *apiv1.ReadOptions) (*record.View, error) {
	view := fetch.NewView(s, cluster)
	view.Raw = q.options.Has("noconvert")
	view.ExpandsPatterns = q.options.Has("expand-patterns")
	if q.options.Has("priority") {
		answer, err := cluster.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{Read: read})
		if err != nil {
			return nil, err
		}
		view.PriorityTiers = map[string]uint32{}
		for _, p := range answer.GetPartitions() {
			view.PriorityTiers[p.Name] = min(p.PriorityTier, math.MaxInt32)
		}
	}
	if q.uses(planned) {
		view.Starts = fetch.Starts(ctx, cluster)
	}
	return view, nil
}

// completeView reads what the shown fields need besides the jobs of a page.
func (q *query) completeView(ctx context.Context, cluster session.Cluster, view *record.View, jobs []*apiv1.Job, read *apiv1.ReadOptions) (err error) {
	if !q.steps {
		err = fetch.AddPartitionNodes(ctx, cluster, view, jobs, read)
	}
	if err == nil && (q.reservations != nil || q.uses(completed)) {
		err = fetch.Complete(ctx, cluster, view, jobs, read)
	}
	if err == nil && q.uses(memoryHeaders) {
		err = fetch.AddDefaultMemory(ctx, cluster, view, jobs, read)
	}
	if err == nil && q.uses(dependencyHeaders) {
		err = fetch.AddAwaitedArrays(ctx, cluster, view, jobs, read)
	}
	if err == nil && q.options.Has("json") && !q.steps {
		err = fetch.AddRunningSteps(ctx, cluster, view, jobs, read)
	}
	return err
}

// rows returns the wanted rows of a page.
func (q *query) rows(ctx context.Context, cluster session.Cluster, page *fetch.Listing, view *record.View) []*row {
	rows := make([]*row, 0, len(page.Jobs))
	if q.steps {
		return q.stepRows(rows, page, view)
	}
	for _, job := range page.Jobs {
		rows = q.jobRows(rows, job, view)
	}
	return q.components(ctx, cluster, rows)
}

func (q *query) formatter() func([]byte, *row) ([]byte, error) {
	switch {
	case !q.options.Has("json"):
		return func(to []byte, r *row) ([]byte, error) { return q.layout.AppendRow(to, r), nil }
	case q.steps:
		return func(to []byte, r *row) ([]byte, error) { return document.Append(to, document.Step(r)) }
	}
	return func(to []byte, r *row) ([]byte, error) { return document.Append(to, document.Job(r, nil)) }
}

// components shows heterogeneous jobs by those of their components that are wanted.
func (q *query) components(ctx context.Context, cluster session.Cluster, rows []*row) []*row {
	all := make([]*row, 0, len(rows))
	for _, r := range rows {
		if len(r.Job.GetSpec().GetResources().GetComponents()) == 0 {
			all = append(all, r)
			continue
		}
		var shares []*apiv1.NodeShare
		if !r.Pending() { // Where it can't be read, nodes are left out.
			answer, err := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: r.Job.GetId()})
			if err == nil {
				shares = answer.GetShares()
			}
		}
		for _, part := range r.Components(shares) {
			if q.ids.HasComponent(r.Job.GetId(), part.Offset) && part.Passes(q.filter) && (shares == nil || part.OnNodes(q.nodes)) {
				all = append(all, part)
			}
		}
	}
	return all
}

// uses tells whether a field with one of these headers is shown or sorted by. JSON has all fields.
func (q *query) uses(headers map[string]bool) bool {
	return q.options.Has("json") ||
		slices.ContainsFunc(q.layout.Columns, func(c format.Column[*row]) bool { return headers[c.Field.Header] }) ||
		slices.ContainsFunc(q.keys, func(k format.SortKey) bool { return headers[letters[k.Letter].Header] })
}

// completed are the headers of fields that need fetch.Complete.
var completed = map[string]bool{"RESERVATION": true, "WAIT4SWITCH": true}

// memoryHeaders are those of fields that need fetch.AddDefaultMemory.
var memoryHeaders = map[string]bool{"MIN_MEMORY": true, "TRES_ALLOC": true}

// dependencyHeaders are those of fields that need fetch.AddAwaitedArrays.
var dependencyHeaders = map[string]bool{"DEPENDENCY": true}

// planned are the headers of fields that show when and where jobs are expected to begin.
var planned = map[string]bool{"START_TIME": true, "END_TIME": true, "SCHEDNODES": true}

// exists tells whether a job that was named exists, though other filters left it out.
func (q *query) exists(ctx context.Context, cluster session.Cluster) (bool, error) {
	if q.named > 1 {
		return true, nil
	}
	listing, err := fetch.Jobs(ctx, cluster, &apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{JobIds: q.filter.GetJobIds(), Elements: q.filter.GetElements()}, Brief: true})
	return err == nil && len(listing.Jobs) > 0, err
}

// wanted applies the filters that the server does not know, or takes more widely.
func (q *query) wanted(r *row) bool {
	job := r.Job
	return r.InReservation(q.reservations) && r.InPartition(q.filter.GetPartitions()) && r.OnNodes(q.nodes) &&
		r.HasQos(q.options.Text("qos")) && (q.licenses == nil || r.HasLicense(q.licenses)) &&
		(q.notUser == nil || job.GetOwner().GetUid() != *q.notUser) && (q.ids.Components == nil || q.ids.Has(job)) && q.states.Match(job.GetStatus())
}

func (q *query) jobRows(rows []*row, job *apiv1.Job, view *record.View) []*row {
	partitions := []string{""}
	if named := job.GetSpec().GetPartitions(); len(named) > 1 && q.options.Has("priority") && job.GetStatus().GetState() == apiv1.JobState_JOB_STATE_PENDING {
		partitions = named
	}
	for _, name := range partitions {
		switch r := (&row{Job: job, Partition: name, View: view, Some: q.ids.Some(job)}); {
		case !q.wanted(r):
		case q.options.Has("array") || q.options.Has("array-unique"):
			rows = append(rows, r.Each()...)
		default:
			rows = append(rows, r)
		}
	}
	return rows
}

func (q *query) stepRows(rows []*row, listing *fetch.Listing, view *record.View) []*row {
	jobs := map[uint32]*apiv1.Job{}
	for _, job := range listing.Jobs {
		jobs[job.GetId()] = job
	}
	for _, step := range listing.Steps {
		job := jobs[step.GetJobId()]
		r := &row{Job: job, Step: step, View: view}
		switch {
		case job == nil || !q.wanted(r):
		case q.stepIDs != nil && !q.stepIDs[[2]uint32{job.GetId(), step.GetId()}] && !q.stepIDs[[2]uint32{job.GetId(), record.BatchStep + 1}]:
		case step.GetState() == apiv1.StepState_STEP_STATE_PREPARING || step.GetState() == apiv1.StepState_STEP_STATE_RUNNING:
			rows = append(rows, r)
		}
	}
	return rows
}
