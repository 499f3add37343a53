package mirror

import (
	"slices"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/containers"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched"
)

// containerFeature is what the planner calls NodeSpec.runs_containers. As a feature it takes part in backfill, in the
// replacement of nodes and in pending reasons.
const containerFeature = "container-runtime"

// plannedFeatures returns a node's features as the planner sees them.
func plannedFeatures(spec *apiv1.NodeSpec) []string {
	if !spec.GetRunsContainers() {
		return spec.Features
	}
	return append(slices.Clone(spec.Features), containerFeature)
}

// requireContainers keeps a job that has a container off the nodes that cannot run one.
func requireContainers(v *fsm.View, j *apiv1.Job, job *sched.Job) {
	require := func(request *sched.Request, component int) {
		needs := func(partition string) bool { return containers.NeedsContainers(v, j, uint32(component), partition) }
		switch {
		case !slices.ContainsFunc(job.Partitions, needs):
		case request.Constraint == "":
			request.Constraint = containerFeature
		default: // Operators apply from left to right, so this holds for every alternative.
			request.Constraint += "&" + containerFeature
		}
	}
	if len(job.Request.Components) == 0 {
		require(&job.Request, 0)
	}
	for i := range job.Request.Components {
		require(&job.Request.Components[i], i)
	}
}

// partitionsWithImages returns the names of the partitions that have a default image.
func partitionsWithImages(v *fsm.View) []string {
	var names []string
	for _, p := range v.Configuration().GetPartitions() {
		if p.ContainerImage != "" {
			names = append(names, p.Name)
		}
	}
	return names
}
