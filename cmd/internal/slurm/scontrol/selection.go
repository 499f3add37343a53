package scontrol

import (
	"context"
	"fmt"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// selection is the jobs that a command changes, by id or by name.
type selection struct {
	ids   fetch.Named
	names []string
	// uids narrows names; states narrows everything.
	uids   []uint32
	states []apiv1.JobState
}

func (s *selection) addIDs(list string) error {
	for _, word := range fetch.Split(list) {
		word, _, _ = strings.Cut(word, ".")
		if err := s.ids.Add(word); err != nil {
			return err
		}
	}
	return nil
}

// addWord reads an operand of hold and its like: a list of ids, "JobId=LIST" or "JobName=NAME".
func (s *selection) addWord(word string) error {
	key, text, _ := strings.Cut(word, "=")
	switch strings.ToLower(key) {
	case "name", "jobname":
		s.names = append(s.names, text)
		return nil
	case "job", "jobid":
		return s.addIDs(text)
	}
	return s.addIDs(word)
}

// resolve returns the jobs and elements to change. A component stands for its whole job, and stays listed in Components.
func (c *call) resolve(ctx context.Context, cluster session.Cluster, s *selection) (*fetch.Named, error) {
	chosen := &fetch.Named{IDs: s.ids.IDs, Elements: s.ids.Elements, Components: s.ids.Components}
	for _, id := range s.ids.Listed()[len(s.ids.IDs):] {
		answer, err := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: id})
		if err != nil {
			return nil, c.explain(err)
		}
		for _, offset := range s.ids.Components[id] {
			if int(offset) >= len(answer.GetJob().GetSpec().GetResources().GetComponents()) {
				return nil, fmt.Errorf("Invalid job id specified for job %d+%d", id, offset)
			}
		}
		chosen.IDs = append(chosen.IDs, id)
	}
	for _, name := range s.names {
		found, err := c.findJobs(ctx, cluster, &apiv1.JobFilter{Names: []string{name}, Uids: s.uids, Active: true}, nil)
		if err != nil {
			return nil, err
		}
		if found.Empty() {
			return nil, fmt.Errorf("Job name %q not found", name)
		}
		chosen.IDs, chosen.Elements = append(chosen.IDs, found.IDs...), append(chosen.Elements, found.Elements...)
	}
	if len(s.states) == 0 || chosen.Empty() {
		return chosen, nil
	}
	return c.findJobs(ctx, cluster, &apiv1.JobFilter{JobIds: chosen.IDs, Elements: chosen.Elements, States: s.states}, chosen)
}

// findJobs names the records that match a filter; of an array's record only the elements in within, if that is not nil.
func (c *call) findJobs(ctx context.Context, cluster session.Cluster, filter *apiv1.JobFilter, within *fetch.Named) (*fetch.Named, error) {
	listing, err := fetch.Jobs(ctx, cluster, &apiv1.ListJobsRequest{Filter: filter, Brief: true})
	if err != nil {
		return nil, c.explain(err)
	}
	return nameRecords(within, listing.Jobs...), nil
}

func nameRecords(within *fetch.Named, jobs ...*apiv1.Job) *fetch.Named {
	filter := within.Choose(jobs)
	return &fetch.Named{IDs: filter.JobIds, Elements: filter.Elements}
}

// explain prints why the cluster refused a change, and returns errSilent.
func (c *call) explain(err error) error { return c.explainAs("slurm_update error", err) }

// explainAs is explain with another heading.
func (c *call) explainAs(heading string, err error) error {
	submit.Explain(c.s, heading, err)
	return errSilent
}

// fail prints a message as it is, without the program's name, and returns errSilent.
func (c *call) fail(message string) error {
	fmt.Fprintln(c.s.Stderr, message)
	return errSilent
}
