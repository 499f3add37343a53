package scontrol

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/spool"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// batchRows is how many rows are gathered before they are formatted. Each batch costs a few calls.
const batchRows = 1000

var errInvalidJob = errors.New("Invalid job id specified")

// jobListing is one "show job".
type jobListing struct {
	*call
	api   session.Cluster
	view  *record.View
	named *fetch.Named
	// rows are not formatted yet, and shares are their placements where these are shown.
	rows    []*record.Row
	shares  map[uint32][]*apiv1.NodeShare
	records spool.Records
}

// showJobs writes the named jobs, or all jobs that a controller of Slurm would still have in memory.
func showJobs(ctx context.Context, c *call, word string) error {
	cluster, err := c.clusterToShow(ctx)
	if err != nil {
		return err
	}
	starts := fetch.Starts(ctx, cluster)
	l := &jobListing{call: c, api: cluster, view: fetch.NewView(c.s, cluster), shares: map[uint32][]*apiv1.NodeShare{}}
	l.view.Starts = starts
	l.named, err = fetch.JobIDs(word)
	switch {
	case word == "":
		err = l.addListed(ctx, &apiv1.JobFilter{EndedSince: fetch.Recent(c.s.Now())}, nil)
	case err != nil || l.named.Count == 0:
		err = errInvalidJob
	default:
		err = l.addNamed(ctx)
	}
	if err == nil {
		err = l.formatRows(ctx)
	}
	switch {
	case err != nil:
		return c.fail(fetch.Error("slurm_load_jobs", err))
	case c.options.Has("json"):
		return c.printJSON(l.view.Cluster, document.Jobs(&l.records, l.view.Now))
	case word == "" && l.records.Len() == 0:
		fmt.Fprintln(c.s.Stdout, "No jobs in the system")
		return nil
	}
	return c.printSpooled(&l.records)
}

func (l *jobListing) addNamed(ctx context.Context) error {
	for _, id := range l.named.Listed() {
		answer, err := l.api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: id})
		if err != nil && connect.CodeOf(err) != connect.CodeNotFound {
			return err
		}
		if err == nil && !l.named.Has(answer.GetJob()) { // it has no such component
			return errInvalidJob
		}
		if err == nil && answer.GetJob().GetStatus().GetArrayJobId() == 0 {
			l.view.Now = fetch.StateTime(answer.GetInfo())
			l.rows = append(l.rows, &record.Row{Job: answer.GetJob(), View: l.view})
			l.shares[id] = answer.GetShares()
		} else if err := l.addArray(ctx, &fetch.Named{IDs: []uint32{id}}); err != nil {
			return err
		}
	}
	for _, e := range l.named.Elements {
		if err := l.addArray(ctx, &fetch.Named{Elements: []*apiv1.ArrayElements{e}}); err != nil {
			return err
		}
	}
	return nil
}

// addArray adds the records of an array, or of some of its elements.
func (l *jobListing) addArray(ctx context.Context, array *fetch.Named) error {
	before := len(l.rows) + l.records.Len()
	err := l.addListed(ctx, &apiv1.JobFilter{JobIds: array.IDs, Elements: array.Elements}, array)
	if err == nil && len(l.rows)+l.records.Len() == before {
		return errInvalidJob
	}
	return err
}

// addListed adds the jobs of a filter. array is nil for a listing of all jobs, whose JSON has placements only where the text would have them.
func (l *jobListing) addListed(ctx context.Context, filter *apiv1.JobFilter, array *fetch.Named) error {
	showsShares := l.options.Has("details") || array != nil && l.options.Has("json")
	return fetch.EachPage(ctx, l.api, &apiv1.ListJobsRequest{Filter: filter}, func(page *fetch.Listing) error {
		l.view.Now = page.Now
		for _, job := range page.Jobs {
			row := &record.Row{Job: job, View: l.view, Some: array.Some(job)}
			l.rows = append(l.rows, row)
			if job.GetStatus().GetAttempt() == 0 || row.HetID() == 0 && !showsShares {
				continue
			}
			if answer, err := l.api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: job.GetId()}); err == nil {
				l.shares[job.GetId()] = answer.GetShares()
			}
		}
		if len(l.rows) < batchRows {
			return nil
		}
		return l.formatRows(ctx)
	})
}

// formatRows turns the gathered rows into records.
func (l *jobListing) formatRows(ctx context.Context) error {
	if err := l.completeView(ctx); err != nil {
		return err
	}
	var parts []*record.Row
	for _, r := range l.rows {
		for _, part := range r.Components(l.shares[r.Job.GetId()]) {
			if l.named.HasComponent(r.Job.GetId(), part.Offset) {
				parts = append(parts, part)
			}
		}
	}
	err := spool.AddPage(&l.records, parts, nil, l.appendJob)
	l.rows = nil
	clear(l.shares)
	return err
}

func (l *jobListing) completeView(ctx context.Context) error {
	jobs := make([]*apiv1.Job, len(l.rows))
	for i, r := range l.rows {
		jobs[i] = r.Job
	}
	err := fetch.Complete(ctx, l.api, l.view, jobs, nil)
	if err == nil {
		err = fetch.AddPartitionNodes(ctx, l.api, l.view, jobs, nil)
	}
	if err == nil {
		err = fetch.AddDefaultMemory(ctx, l.api, l.view, jobs, nil)
	}
	if err == nil {
		err = fetch.AddAwaitedArrays(ctx, l.api, l.view, jobs, nil)
	}
	if err == nil && l.options.Has("json") {
		err = fetch.AddRunningSteps(ctx, l.api, l.view, jobs, nil)
	}
	if err == nil {
		err = fetch.SetScriptExits(ctx, l.api, jobs)
	}
	return err
}

func (l *jobListing) appendJob(to []byte, part *record.Row) ([]byte, error) {
	isOfOtherComponent := func(s *apiv1.NodeShare) bool { return s.GetComponent() != part.Offset }
	shares := slices.DeleteFunc(slices.Clone(l.shares[part.Job.GetId()]), isOfOtherComponent)
	if l.options.Has("json") {
		return document.Append(to, document.Job(part, shares))
	}
	return l.appendRecord(to, jobLines(withEscapedText(part), shares, l.options.Has("details"))), nil
}
