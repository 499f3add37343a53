package seff

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Table is the option table of seff.
func Table() *option.Table {
	return &option.Table{Options: []option.Option{
		{Long: "debug", Short: 'd', Arity: option.None, Refused: "use sacct --long --jobs=ID for the raw figures"},
		{Long: "help", Short: 'h', Arity: option.None, Help: "this text"},
		{Long: "usage", Arity: option.None, Help: "a short list of options"},
		{Long: "version", Short: 'v', Arity: option.None, Help: "the release of Slurm that is followed"},
	}}
}

// exitNotFound is the exit code of Slurm's seff for an unknown job.
const exitNotFound = 2

// Run is the command.
func Run(ctx context.Context, s *session.Session) int {
	table := Table()
	options, words, err := table.Parse(s.Args)
	if err != nil {
		return s.Wrong(err)
	}
	if s.Texts(table, options, "JOB_ID", "Shows how much of its CPUs and memory a job used.") {
		return 0
	}
	if len(words) != 1 {
		return s.Wrong(&option.UsageError{Text: "give one job id"})
	}
	named := &fetch.Named{}
	if err := named.Add(words[0]); err != nil {
		return s.Wrong(err)
	}
	if len(named.IDs)+len(named.Elements)+len(named.Components) != 1 {
		return s.Wrong(errors.New("give the id of a job, of one array element such as 17_4, or of one component such as 17+1"))
	}
	cluster, err := s.Cluster(ctx)
	var listing *fetch.Listing
	if err == nil {
		filter := &apiv1.JobFilter{JobIds: named.Listed(), Elements: named.Elements}
		listing, err = fetch.Jobs(ctx, cluster, &apiv1.ListJobsRequest{Filter: filter, Brief: true, AllSteps: true})
	}
	if err != nil {
		return s.Fail(fetch.Error("seff", err))
	}
	jobs := listing.Jobs
	if len(named.IDs) == 1 { // An array's id lists all elements; the element with that id is meant.
		jobs = slices.DeleteFunc(jobs, func(job *apiv1.Job) bool { return job.GetId() != named.IDs[0] })
	}
	if len(named.Components) == 1 {
		jobs = slices.DeleteFunc(jobs, func(job *apiv1.Job) bool { return !named.Has(job) })
	}
	if len(jobs) == 0 {
		fmt.Fprintln(s.Stderr, "Job not found.")
		return exitNotFound
	}
	if len(jobs) > 1 {
		return s.Wrong(fmt.Errorf("%s names several array elements; give one", words[0]))
	}
	row := &record.Row{Job: jobs[0], View: &record.View{Names: s, Now: listing.Now, Cluster: cluster.ClusterName()}}
	steps := listing.Steps
	if offsets := named.Components[row.Job.GetId()]; len(offsets) == 1 {
		if row, steps, err = selectComponent(ctx, cluster, row, steps, offsets[0]); err != nil {
			return s.Fail(fetch.Error("seff", err))
		}
	}
	if _, err := fmt.Fprint(s.Stdout, describeJob(row, steps)); err != nil {
		return s.Wrong(err)
	}
	return 0
}

// selectComponent narrows a heterogeneous job to one component and, as sacct does, to the steps that start on its nodes.
func selectComponent(ctx context.Context, cluster session.Cluster, job *record.Row, steps []*apiv1.Step, offset uint32) (*record.Row, []*apiv1.Step, error) {
	detail, err := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: job.Job.GetId()})
	if err != nil {
		return nil, nil, err
	}
	shares := detail.GetShares()
	if len(shares) == 0 && job.NodeList() != "" {
		return nil, nil, fmt.Errorf("the nodes of the components are no longer known; use seff %d for the whole job", job.Job.GetId())
	}
	steps = slices.DeleteFunc(steps, func(step *apiv1.Step) bool {
		first := (&record.Row{Job: job.Job, Step: step, View: job.View}).FirstHost()
		return !slices.ContainsFunc(shares, func(share *apiv1.NodeShare) bool { return share.GetNode() == first && share.GetComponent() == offset })
	})
	return job.Components(shares)[offset], steps, nil
}
