package records

import (
	"strings"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// CandidatePartitions returns the partitions a job may go to.
func CandidatePartitions(v *state.View, spec *apiv1.JobSpec) ([]*apiv1.Partition, *apiv1.ErrorDetail) {
	if len(spec.Partitions) == 0 {
		if p := v.DefaultPartition(); p != nil {
			return []*apiv1.Partition{p}, nil
		}
		return nil, txn.Refuse("PARTITION_MISSING", "partition", "there is no default partition; name one of: %s", partitionNames(v))
	}
	var candidates []*apiv1.Partition
	for _, name := range spec.Partitions {
		p := v.Partition(name)
		if p == nil {
			return nil, RefuseUnknownPartition(v, name)
		}
		candidates = append(candidates, p)
	}
	return candidates, nil
}

// RefuseUnknownPartition refuses the name of a partition, and lists those that exist.
func RefuseUnknownPartition(v *state.View, name string) *apiv1.ErrorDetail {
	return txn.Refuse("PARTITION_UNKNOWN", "partition "+name, "partition %s does not exist; partitions: %s", name, partitionNames(v))
}

func partitionNames(v *state.View) string {
	var names []string
	for _, p := range v.Configuration().GetPartitions() {
		names = append(names, p.Name)
	}
	return strings.Join(names, ", ")
}
