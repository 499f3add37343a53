package follow

import (
	"context"
	"maps"
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// ArrayEnd returns the records of an array when all of its elements have ended.
func ArrayEnd(ctx context.Context, cluster session.Cluster, id uint32, array string) ([]*apiv1.Job, error) {
	all, err := indexes.Read(array)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	records, over := map[uint32]*apiv1.Job{}, false
	err = Changes(ctx, cluster, id, func(batch *apiv1.WatchJobsResponse) {
		for _, job := range batch.GetJobs() {
			records[job.GetId()] = job
		}
		if over = over || ended(records) >= all.Count(); over {
			cancel()
		}
	})
	if !over {
		return nil, err
	}
	return slices.Collect(maps.Values(records)), nil
}

// ended counts the elements that have ended.
func ended(records map[uint32]*apiv1.Job) uint32 {
	n := uint32(0)
	for _, job := range records {
		if set, err := indexes.Read(job.GetStatus().GetArrayIndexes()); err == nil && value.Ended(job.GetStatus().GetState()) {
			n += set.Count()
		}
	}
	return n
}
