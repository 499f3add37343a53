package sacctmgr

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func isJobEntity(words []string) bool {
	return len(words) > 0 && words[0] != "" && strings.HasPrefix("jobs", strings.ToLower(words[0]))
}

// modifyJobs annotates jobs that have ended.
func (c *call) modifyJobs(ctx context.Context, w *spec) (code int, err error) {
	ids, _ := take(&w.where, "jobid", "job", "id")
	take(&w.where, "cluster")
	named, err := fetch.JobIDs(strings.Trim(strings.Join(append(w.names, ids), ","), ","))
	if err != nil || named.Empty() || len(w.where) > 0 {
		return 1, errors.New("name the jobs by their ids alone: sacctmgr modify job jobid=42 set Comment=TEXT")
	}
	annotation, err := readAnnotation(w.set)
	if err != nil {
		return 1, err
	}
	if c.cluster, err = c.s.Cluster(ctx); err != nil {
		return 1, err
	}
	if !c.confirmed() {
		fmt.Fprintln(c.s.Stdout, " Changes Discarded")
		return 0, nil
	}
	answer, err := c.cluster.Jobs().UpdateJob(ctx, &apiv1.UpdateJobRequest{
		RequestId: c.s.RequestID(), JobIds: named.IDs, Elements: named.Elements, Change: &apiv1.UpdateJobRequest_Annotation{Annotation: annotation},
	})
	for _, refusal := range answer.GetRefusals() {
		err = errors.Join(err, errors.New(refusal.Sentence))
	}
	if err != nil {
		return 1, err
	}
	return 0, nil
}

func readAnnotation(settings []assignment) (*apiv1.JobAnnotation, error) {
	if len(settings) == 0 {
		return nil, errors.New("You didn't give me anything to set")
	}
	annotation := &apiv1.JobAnnotation{}
	for _, a := range settings {
		switch a.key {
		case "comment", "derivedexitstring", "derivedes":
			annotation.Comment = &a.value
		case "extra":
			annotation.Extra = &a.value
		case "derivedexitcode", "derivedec":
			code, err := strconv.ParseUint(a.value, 10, 8)
			if err != nil {
				return nil, fmt.Errorf("DerivedExitCode=%s: give a number from 0 to 255", a.value)
			}
			annotation.DerivedExitCode = new(uint32(code))
		default:
			return nil, fmt.Errorf("Unknown option: %s; a job has Comment, Extra and DerivedExitCode", a.key)
		}
	}
	return annotation, nil
}
