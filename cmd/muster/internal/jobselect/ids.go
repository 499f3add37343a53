package jobselect

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// ParseIDs reads job ids, and elements of arrays: "17", "17_3", "17_[2-5,9]".
func ParseIDs(args []string) (jobs []uint32, elements []*apiv1.ArrayElements, err error) {
	var plain []string
	for _, arg := range args {
		array, list, isElement := strings.Cut(arg, "_")
		if !isElement {
			plain = append(plain, arg)
			continue
		}
		id, err := strconv.ParseUint(array, 10, 32)
		set, err2 := indexes.Parse(strings.TrimSuffix(strings.TrimPrefix(list, "["), "]"))
		if err != nil || err2 != nil || id == 0 {
			return nil, nil, cli.Usagef("invalid array element %q: use 17_3 or 17_[2-5,9]", arg)
		}
		elements = append(elements, &apiv1.ArrayElements{JobId: uint32(id), Indexes: set.String()})
	}
	jobs, err = parseJobs(plain)
	return jobs, elements, err
}

// FindJob returns the id of the job that a word names: "17", or "17_4", for which the cluster is asked.
func FindJob(ctx context.Context, a *cli.App, word string) (uint32, error) {
	id, index, err := ParseElement(word)
	if err != nil || index == nil {
		return id, err
	}
	element := &apiv1.ArrayElements{JobId: id, Indexes: fmt.Sprint(*index)}
	var list *apiv1.ListJobsResponse
	err = a.WithClient(ctx, func(c *client.Client) error {
		list, err = c.Jobs().ListJobs(ctx, &apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{Elements: []*apiv1.ArrayElements{element}}, Brief: true})
		return err
	})
	if err != nil {
		return 0, err
	}
	if len(list.Jobs) == 0 {
		return 0, fmt.Errorf("job %d has no element %d; list its elements with sacct -j %d", id, *index, id)
	}
	return list.Jobs[0].Id, nil
}

// WarnOfArray warns if word, for which job was found, is the id of a whole array. That id also belongs to one record of the array, so
// without the warning the outcome of one element would pass for the outcome of all.
func WarnOfArray(a *cli.App, word string, job *apiv1.Job) {
	id := job.GetId()
	namesElement := strings.Contains(word, "_")
	if namesElement || job.GetStatus().GetArrayJobId() != id {
		return
	}
	fmt.Fprintf(a.ErrOut, "muster: job %d is an array; this is only about %s. Name another element as %d_INDEX, or list all with sacct -X -j %d\n",
		id, jobreport.Name(job), id, id)
}

// LookUpAndWarnOfArray is WarnOfArray for a command that has succeeded without reading the job. A failed lookup does not fail the command.
func LookUpAndWarnOfArray(ctx context.Context, a *cli.App, api *client.Client, word string, id uint32) {
	if answer, err := api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: id}); err == nil {
		WarnOfArray(a, word, answer.Job)
	}
}

// parseJobs reads job ids: "17", "17,18", "17-19". A range is bounded, so that a typo does not ask for every job id.
func parseJobs(args []string) ([]uint32, error) {
	var ids []uint32
	for _, arg := range args {
		for part := range strings.SplitSeq(arg, ",") {
			first, last, isRange := strings.Cut(part, "-")
			if !isRange {
				last = first
			}
			from, err1 := strconv.ParseUint(first, 10, 32)
			to, err2 := strconv.ParseUint(last, 10, 32)
			if err1 != nil || err2 != nil || from == 0 || to < from || to-from >= 10000 {
				return nil, cli.Usagef("invalid job id %q: use 17, 17,18 or 17-19", part)
			}
			for id := from; id <= to; id++ {
				ids = append(ids, uint32(id))
			}
		}
	}
	return ids, nil
}

// ParseElement reads a job id, or an element of an array as "17_4".
func ParseElement(word string) (id uint32, element *uint32, err error) {
	if id, element, err = jobreport.ParseName(word); err != nil {
		return 0, nil, cli.Usagef("%v", err)
	}
	return id, element, nil
}

// FindStep reads "17.0", "17.batch", "17_4.0".
func FindStep(ctx context.Context, a *cli.App, text string) (job, step uint32, err error) {
	first, second, _ := strings.Cut(text, ".")
	number, err := strconv.ParseUint(second, 10, 32)
	if second == "batch" {
		number, err = record.BatchStep, nil
	}
	if err != nil {
		return 0, 0, cli.Usagef("invalid step id %q: use JOB.STEP, for example 17.0 or 17.batch", text)
	}
	job, err = FindJob(ctx, a, first)
	return job, uint32(number), err
}

// FindJobOrCurrent returns the job that an argument names, or without one that in which the command was called.
func FindJobOrCurrent(a *cli.App, c *cobra.Command, args []string) (uint32, error) {
	if len(args) == 0 {
		if in := recovery.Find(os.Getenv); in.Job != 0 {
			return in.Job, nil
		}
		return 0, cli.Usagef("%s needs a job id when run outside a job: %s", c.CommandPath(), c.UseLine())
	}
	if len(args) > 1 {
		return 0, cli.Usagef("%s takes one job id, but got %d", c.CommandPath(), len(args))
	}
	return FindJob(c.Context(), a, args[0])
}

// OnJob makes the RunE of a command that calls f with a connection and the job of FindJobOrCurrent.
func OnJob(a *cli.App, f func(ctx context.Context, api *client.Client, job uint32) error) func(*cobra.Command, []string) error {
	return func(c *cobra.Command, args []string) error { return WithJob(a, c, args, f) }
}

// WithJob calls f with a connection and the job of FindJobOrCurrent.
func WithJob(a *cli.App, c *cobra.Command, args []string, f func(ctx context.Context, api *client.Client, job uint32) error) error {
	job, err := FindJobOrCurrent(a, c, args)
	if err != nil {
		return err
	}
	return a.WithClient(c.Context(), func(api *client.Client) error {
		if err := f(c.Context(), api, job); err != nil {
			return err
		}
		if len(args) > 0 {
			LookUpAndWarnOfArray(c.Context(), a, api, args[0], job)
		}
		return nil
	})
}
