package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/ops/jobreport"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// parseSome reads job ids, and elements of arrays: "17", "17_3", "17_[2-5,9]".
func parseSome(args []string) (jobs []uint32, elements []*apiv1.ArrayElements, err error) {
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
			return nil, nil, usagef("invalid array element %q: use 17_3 or 17_[2-5,9]", arg)
		}
		elements = append(elements, &apiv1.ArrayElements{JobId: uint32(id), Indexes: set.String()})
	}
	jobs, err = parseJobs(plain)
	return jobs, elements, err
}

// elementsShown is how long a list of elements in a table may be.
const elementsShown = 24

// jobName is a job's id as people write it: "17", "17_3", "17_[5-999]".
func jobName(j *apiv1.Job) string { return jobreport.Name(j, elementsShown) }

// oneJob returns the id of the job that a word names: "17", or "17_4", for which the cluster is asked.
func (a *app) oneJob(ctx context.Context, word string) (uint32, error) {
	id, index, err := parseElement(word)
	if err != nil || index == nil {
		return id, err
	}
	c, err := a.open(ctx)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	element := &apiv1.ArrayElements{JobId: id, Indexes: fmt.Sprint(*index)}
	list, err := c.Jobs().ListJobs(ctx, &apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{Elements: []*apiv1.ArrayElements{element}}, Brief: true})
	if err != nil {
		return 0, err
	}
	if len(list.Jobs) == 0 {
		return 0, fmt.Errorf("job %d has no element %d; list its elements with sacct -j %d", id, *index, id)
	}
	return list.Jobs[0].Id, nil
}

// warnOfArray warns if word, for which job was found, is the id of a whole array. That id also belongs to one record of the array, so
// without the warning the outcome of one element would pass for the outcome of all.
func (a *app) warnOfArray(word string, job *apiv1.Job) {
	id := job.GetId()
	namesElement := strings.Contains(word, "_")
	if namesElement || job.GetStatus().GetArrayJobId() != id {
		return
	}
	fmt.Fprintf(a.errOut, "muster: job %d is an array; this is only about %s. Name another element as %d_INDEX, or list all with sacct -X -j %d\n",
		id, jobName(job), id, id)
}

// lookUpAndWarnOfArray is warnOfArray for a command that has succeeded without reading the job. A failed lookup does not fail the command.
func (a *app) lookUpAndWarnOfArray(ctx context.Context, api *client.Client, word string, id uint32) {
	if answer, err := api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: id}); err == nil {
		a.warnOfArray(word, answer.Job)
	}
}
