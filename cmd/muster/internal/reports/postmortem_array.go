package reports

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/cmd/muster/internal/jobselect"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// failureGroup has the elements of an array whose latest failures are alike; its JSON form is what --json prints.
type failureGroup struct {
	// Error is that of the first element: its first error, or else how it ended.
	Error   string `json:"error"`
	State   string `json:"state"`
	Count   uint32 `json:"count"`
	Indexes string `json:"indexes"`

	elements indexes.Set
}

// printIfArray prints the postmortem of an array, if word names a whole one.
func printIfArray(ctx context.Context, a *cli.App, word string) (isArray bool, err error) {
	if _, _, err := jobselect.ParseElement(word); err != nil {
		return false, err
	}
	err = a.WithClient(ctx, func(api *client.Client) error {
		records, err := jobselect.ListArray(ctx, api, word)
		if isArray = len(records) > 0; err != nil || !isArray {
			return err
		}
		return printArrayPostmortem(ctx, a, api, records)
	})
	return isArray, err
}

func printArrayPostmortem(ctx context.Context, a *cli.App, api *client.Client, records []jobselect.Record) error {
	failed, err := jobselect.MapRecords(ctx, records, func(ctx context.Context, r jobselect.Record) (*apiv1.Attempt, error) {
		return findLatestFailure(ctx, api, r.Job)
	})
	if err != nil {
		return err
	}
	array, groups := records[0].Job.Status.ArrayJobId, groupFailures(records, failed)
	var total, withFailure uint32
	for _, r := range records {
		total += r.Indexes.Count()
	}
	if a.JSON {
		return a.PrintValue(map[string]any{"jobId": array, "elements": total, "groups": groups})
	}
	t := cli.Table{Header: []string{"COUNT", "ELEMENTS", "STATE", "FIRST ERROR"}, Right: map[int]bool{0: true}, Paint: cli.PaintStates(2)}
	for _, g := range groups {
		withFailure += g.Count
		t.Add(fmt.Sprint(g.Count), jobreport.NameOf(array, array, g.Indexes), g.State, g.Error)
	}
	fmt.Fprintf(a.Out, "Array %d: %d of %d elements had a failure\n", array, withFailure, total)
	if len(groups) > 0 {
		t.Write(a.Out, a.Colour)
		fmt.Fprintf(a.Out, "For the details of one: muster postmortem %d_%d\n", array, groups[0].elements.First())
	}
	return nil
}

// findLatestFailure returns nil if no attempt of a job has failed.
func findLatestFailure(ctx context.Context, api *client.Client, job *apiv1.Job) (*apiv1.Attempt, error) {
	completedAtOnce := job.Status.State == apiv1.JobState_JOB_STATE_COMPLETED && job.Status.Attempt == 1
	if job.Status.Attempt == 0 || completedAtOnce {
		return nil, nil
	}
	detail, err := api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: job.Id})
	for _, at := range slices.Backward(detail.GetAttempts()) {
		if jobreport.Failed(at) {
			return at, nil
		}
	}
	return nil, err
}

// groupFailures returns the largest group first. failed has an attempt or nil for each record. Errors that differ only in their
// numbers, such as the size of an allocation, are alike.
func groupFailures(records []jobselect.Record, failed []*apiv1.Attempt) []*failureGroup {
	type key struct {
		state, text string
		fingerprint uint64
	}
	groups, byKey := []*failureGroup{}, map[key]*failureGroup{}
	for i, at := range failed {
		if at == nil {
			continue
		}
		text := cmp.Or(at.FirstError.GetText(), at.EndSentence, describeSilentEnd(records[i].Job, at))
		k := key{state: describe.JobState(records[i].Job), fingerprint: at.FirstError.GetFingerprint()}
		if k.fingerprint == 0 {
			k.text = text
		}
		if byKey[k] == nil {
			byKey[k] = &failureGroup{Error: text, State: k.state}
			groups = append(groups, byKey[k])
		}
		byKey[k].elements = byKey[k].elements.Union(records[i].Indexes)
	}
	for _, g := range groups {
		g.Count, g.Indexes = g.elements.Count(), g.elements.String()
	}
	slices.SortStableFunc(groups, func(a, b *failureGroup) int { return cmp.Compare(b.Count, a.Count) })
	return groups
}

// describeSilentEnd tells failures without a message apart. A job has the exit code of its last attempt only.
func describeSilentEnd(job *apiv1.Job, at *apiv1.Attempt) string {
	if s := job.Status; describe.HasEnded(job) && s.Attempt == at.Number {
		return jobreport.Outcome(at) + ", exit code " + value.ExitCode(s.ExitCode, s.ExitSignal)
	}
	return jobreport.Outcome(at)
}
