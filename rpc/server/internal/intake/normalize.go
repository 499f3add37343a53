package intake

import (
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// SortIndexes writes the elements that a request names as Apply reads them. What is no list stays as it is, and is refused there.
func SortIndexes(list string) string {
	if set, err := indexes.Parse(list); err == nil {
		return set.String()
	}
	return list
}

// SortElements does that with all that a request names, in new messages.
func SortElements(all []*apiv1.ArrayElements) []*apiv1.ArrayElements {
	var ordered []*apiv1.ArrayElements
	for _, e := range all {
		ordered = append(ordered, &apiv1.ArrayElements{JobId: e.GetJobId(), Indexes: SortIndexes(e.GetIndexes())})
	}
	return ordered
}

// CheckpointAtLevel returns an entry as it may be proposed: without what only Apply sets, and without what the cluster's level does not know.
func CheckpointAtLevel(clusterLevel uint32, c *apiv1.Checkpoint) *apiv1.Checkpoint {
	bare := proto.CloneOf(c)
	bare.Origin, bare.OtherJobId, bare.Shared, bare.Excluded = apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_UNSPECIFIED, 0, false, false
	bare.WeightsOnly = bare.WeightsOnly && clusterLevel >= level.CheckpointOrigins
	return bare
}
