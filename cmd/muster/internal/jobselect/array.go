package jobselect

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// parallelCalls hides the round trips for a large array, and leaves the controller room for other users.
const parallelCalls = 8

// Record is one job record of an array. Elements that have never been placed may share one.
type Record struct {
	Job     *apiv1.Job
	Indexes indexes.Set
}

// ListArray returns the records of an array in the order of their indexes, or none if word names an element or a plain job.
func ListArray(ctx context.Context, api *client.Client, word string) ([]Record, error) {
	id, _, err := ParseElement(word)
	if err != nil || strings.Contains(word, "_") {
		return nil, err
	}
	var records []Record
	request := &apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{JobIds: []uint32{id}}, Brief: true}
	err = ForEachPage(ctx, api, request, func(page *apiv1.ListJobsResponse) error {
		for _, job := range page.Jobs {
			if job.Status.GetArrayJobId() != id {
				continue
			}
			set, err := indexes.Read(job.Status.ArrayIndexes)
			if err != nil {
				return err
			}
			records = append(records, Record{Job: job, Indexes: set})
		}
		return nil
	})
	slices.SortFunc(records, func(a, b Record) int { return cmp.Compare(a.Indexes.First(), b.Indexes.First()) })
	return records, err
}

// MapRecords calls f for several records at a time, and returns the results in their order, or the first error.
func MapRecords[T any](ctx context.Context, records []Record, f func(context.Context, Record) (T, error)) ([]T, error) {
	results := make([]T, len(records))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelCalls)
	for i, record := range records {
		group.Go(func() (err error) {
			results[i], err = f(ctx, record)
			return err
		})
	}
	return results, group.Wait()
}
