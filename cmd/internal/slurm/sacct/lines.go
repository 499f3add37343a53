package sacct

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// eachPage asks for jobs and, unless only allocations are wanted, for their steps. It calls visit with the lines of each page.
func (q *query) eachPage(ctx context.Context, s *session.Session, cluster session.Cluster, visit func([]*line) error) error {
	if q.named && len(q.filter.GetJobIds())+len(q.filter.GetElements()) == 0 {
		return nil
	}
	// Attempts before the last one are asked for job by job.
	listsSteps := !q.readsEarlier() && !q.options.Has("allocations")
	var view *record.View
	visitPage := func(page *fetch.Listing) error {
		if view == nil { // The answer has told the cluster's name.
			view = fetch.NewView(s, cluster)
			view.Raw = q.options.Has("noconvert")
			view.ExpandsPatterns = q.options.Has("expand-patterns")
		}
		view.Now = page.Now
		lines, err := q.lines(ctx, cluster, page, view)
		if err != nil {
			return err
		}
		return visit(lines)
	}
	ids := q.filter.GetJobIds()
	for first := true; first || len(ids) > 0; first = false {
		n := min(len(ids), idsPerCall)
		q.filter.JobIds, ids = ids[:n], ids[n:]
		if err := fetch.EachPage(ctx, cluster, &apiv1.ListJobsRequest{Filter: q.filter, AllSteps: listsSteps}, visitPage); err != nil {
			return err
		}
		q.filter.Elements = nil
	}
	return nil
}

// lines makes the lines of a page, job by job.
func (q *query) lines(ctx context.Context, cluster session.Cluster, page *fetch.Listing, view *record.View) ([]*line, error) {
	each := q.readsEarlier()
	steps := map[uint32]*apiv1.GetJobResponse{}
	for _, step := range page.Steps {
		detail := steps[step.GetJobId()]
		if detail == nil {
			detail = &apiv1.GetJobResponse{}
			steps[step.GetJobId()] = detail
		}
		detail.Steps = append(detail.Steps, step)
	}
	if err := q.complete(ctx, cluster, view, page.Jobs); err != nil {
		return nil, err
	}
	var rows []*record.Row
	for _, job := range page.Jobs {
		r := &record.Row{Job: job, View: view}
		if q.mayMatch(r) && !slices.ContainsFunc(q.checks, func(check func(*record.Row) bool) bool { return !check(r) }) {
			rows = append(rows, r)
		}
	}
	details := make([]*apiv1.GetJobResponse, len(rows))
	for i, r := range rows {
		details[i] = steps[r.Job.GetId()]
	}
	showsGPUs := slices.ContainsFunc(strings.Split(q.options.Text("format"), ","), showsGPUUsage)
	needsAttempts := func(r *record.Row) bool {
		return each || isHeterogeneous(r) || showsGPUs && r.Job.GetStatus().GetNumGpus() > 0
	}
	if err := q.details(ctx, cluster, rows, details, needsAttempts); err != nil {
		return nil, err
	}
	if each {
		if err := q.readNodeNames(ctx, cluster, details); err != nil {
			return nil, err
		}
	}
	var lines []*line
	for i, r := range rows {
		lines = append(lines, q.splitComponents(r, details[i], q.expand(r, details[i]))...)
	}
	return lines, nil
}

// complete asks for what reservations need besides the jobs.
func (q *query) complete(ctx context.Context, cluster session.Cluster, view *record.View, jobs []*apiv1.Job) error {
	if q.options.Has("json") || slices.ContainsFunc(strings.Split(q.options.Text("format"), ","), showsReservation) {
		return fetch.Complete(ctx, cluster, view, jobs, nil)
	}
	return nil
}

// details asks for attempts and steps of the needed jobs that have had any.
func (q *query) details(ctx context.Context, cluster session.Cluster, rows []*record.Row, into []*apiv1.GetJobResponse, needed func(*record.Row) bool) error {
	var group sync.WaitGroup
	slots := make(chan struct{}, parallel)
	errs := make([]error, len(rows))
	for i, r := range rows {
		neverRan := r.Job.GetStatus().GetAttempt() == 0 && r.Pending()
		if neverRan || !needed(r) {
			continue
		}
		slots <- struct{}{}
		group.Go(func() {
			defer func() { <-slots }()
			answer, err := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: r.Job.GetId()})
			if err != nil && connect.CodeOf(err) != connect.CodeNotFound { // it may have left the hot state meanwhile
				errs[i] = err
			}
			into[i] = answer
		})
	}
	group.Wait()
	return errors.Join(errs...)
}

// expand makes the lines of a job: earlier attempts if asked for, the allocation, and the steps of the last attempt.
func (q *query) expand(r *record.Row, detail *apiv1.GetJobResponse) []*line {
	var lines []*line
	add := func(l *line) {
		l.units, l.noconvert = q.units, q.options.Has("noconvert")
		if q.options.Has("truncate") {
			l.from, l.to = q.from, q.to
		}
		if l.Step == nil && q.options.Has("duplicates") {
			lines = append(lines, splitAtResizes(l, detail.GetAttempts())...)
		} else {
			lines = append(lines, l)
		}
	}
	only, some := q.which(r.Job)
	r.Some = some
	last := r.Job.GetStatus().GetAttempt()
	steps := func(job *apiv1.Job, attempt uint32) {
		if q.options.Has("allocations") {
			return
		}
		own := slices.Clone(detail.GetSteps())
		slices.SortStableFunc(own, func(a, b *apiv1.Step) int { return int(stepOrder(a) - stepOrder(b)) })
		gpuUsage := gpuUsageOf(detail.GetAttempts(), attempt)
		for _, step := range own {
			if step.GetAttempt() != attempt {
				continue
			}
			if only == nil || slices.Contains(only, step.GetId()) {
				add(&line{Row: &record.Row{Job: job, Step: step, View: r.View}, used: step.GetUsage(), gpuUsage: gpuUsage})
			}
			gpuUsage = nil
		}
	}
	if only == nil {
		for _, l := range q.earlier(r, detail) {
			add(l)
			steps(l.Job, l.attempt.GetNumber())
		}
	}
	if !q.inState(r) {
		return lines
	}
	if q.endedWhileRequeued(r, detail) {
		r, last = withoutPlacement(r), 0
	}
	if only == nil {
		rows := []*record.Row{r}
		if q.options.Has("array") {
			rows = r.Each()
		}
		for _, r := range rows {
			add(&line{Row: r, used: together(detail.GetSteps(), last), gpuUsage: gpuUsageOf(detail.GetAttempts(), last)})
		}
	}
	if !r.Pending() {
		steps(r.Job, last)
	}
	return lines
}

// stepOrder puts the batch script first.
func stepOrder(s *apiv1.Step) int64 {
	if s.GetId() == record.BatchStep {
		return -1
	}
	return int64(s.GetId())
}
