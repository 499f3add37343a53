package containers

import (
	"fmt"
	"path"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/containerspec"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Nothing in this file compares the feature level: every decision begins with a field that no command below level.Containers has.

// Check refuses a malformed container.
func Check(c *apiv1.Container) *apiv1.ErrorDetail {
	if err := containerspec.Check(c); err != nil {
		return txn.Refuse("OPTION_INVALID", "container", "%s", err.Error())
	}
	return nil
}

// CheckComponents checks the containers of a heterogeneous job's components.
func CheckComponents(spec *apiv1.JobSpec) *apiv1.ErrorDetail {
	if further := max(0, len(spec.Resources.GetComponents())-1); len(spec.ComponentContainers) > further {
		return txn.Refuse("OPTION_INVALID", "component_containers", "the job has %d components after the first, and containers for %d",
			further, len(spec.ComponentContainers))
	}
	for _, c := range spec.ComponentContainers {
		if refusal := Check(c); refusal != nil {
			return refusal
		}
	}
	return nil
}

// DefaultOfPartition returns the default container that a job gets if it is placed in a partition now; nil if there is none.
func DefaultOfPartition(v *state.View, job *apiv1.Job, partition string) *apiv1.Container {
	hasRun := job.Status.StartTime != nil || job.Status.Restarts > 0 || len(job.Status.Images) > 0
	if hasRun {
		return job.Status.PartitionContainer
	}
	c, _ := containerspec.OfPartition(v.Partition(partition)) // CheckConfiguration has refused what is malformed.
	return c
}

// NeedsContainers reports whether a component of a job, placed in a partition, needs nodes that can run containers.
func NeedsContainers(v *state.View, job *apiv1.Job, component uint32, partition string) bool {
	own := containerspec.OfComponent(job.Spec, component)
	if job.Spec.Kind == apiv1.JobKind_JOB_KIND_RUN { // Its only step spans all components.
		own = containerspec.OfComponent(job.Spec, 0)
	}
	if own.GetNone() {
		return false
	}
	return containerspec.IsUsed(own) || DefaultOfPartition(v, job, partition) != nil
}

// CheckPlacement refuses a placement that has a node on which the job's container cannot run.
func CheckPlacement(v *state.View, p *logv1.Place, job *apiv1.Job) *apiv1.ErrorDetail {
	for _, group := range p.Placement.GetGroups() {
		if !NeedsContainers(v, job, group.Component, p.Partition) {
			continue
		}
		if refusal := checkRunContainers(v, group.Nodes); refusal != nil {
			return refusal
		}
	}
	return nil
}

// checkRunContainers is what keeps a container step from an old agent, which would run the tasks on the node itself.
func checkRunContainers(v *state.View, nodes []uint32) *apiv1.ErrorDetail {
	for _, number := range nodes {
		spec := v.Node(number).GetSpec()
		if spec.GetRunsContainers() {
			continue
		}
		remedy := "`muster doctor` on the node says what is missing"
		if spec == nil || spec.RunsContainers == nil {
			remedy = "its agent must be upgraded"
		}
		return txn.Refuse("CONTAINERS_UNAVAILABLE", "node "+spec.GetName(), "node %s cannot run containers: %s", spec.GetName(), remedy)
	}
	return nil
}

// CheckStep refuses a step that has a container on a node that cannot run one. step may be nil.
func CheckStep(v *state.View, step *apiv1.Step) *apiv1.ErrorDetail {
	if len(step.GetContainers()) == 0 {
		return nil
	}
	for part, groups := range groupsByPart(step) {
		for _, group := range groups {
			if step.Containers[part].None {
				continue
			}
			if refusal := checkRunContainers(v, group.Nodes); refusal != nil {
				return refusal
			}
		}
	}
	return nil
}

// groupsByPart returns the node groups of each part of a step.
func groupsByPart(step *apiv1.Step) [][]*apiv1.NodeGroup {
	parts := make([][]*apiv1.NodeGroup, len(step.PartRanks)+1)
	part, rank := 0, uint32(0)
	for _, group := range step.Placement.GetGroups() {
		for part < len(step.PartRanks) && rank >= step.PartRanks[part] {
			part++
		}
		parts[part] = append(parts[part], group)
		rank += uint32(len(group.Nodes)) * group.Tasks
	}
	return parts
}

// OfFirstStep returns Step.containers for the step that starts with an attempt.
func OfFirstStep(job *apiv1.Job) []*apiv1.Container {
	c := containerspec.WithDefault(containerspec.OfComponent(job.Spec, 0), job.Status.PartitionContainer, job.Spec.WorkDir)
	if !containerspec.IsUsed(c) {
		return nil
	}
	return []*apiv1.Container{c}
}

// OfStep returns Step.containers for a step that is created within an attempt.
func OfStep(job *apiv1.Job, a *apiv1.Attempt, step *apiv1.Step) []*apiv1.Container {
	specs := append([]*apiv1.StepSpec{step.Spec}, step.Spec.Parts...)
	var containers []*apiv1.Container
	for part, groups := range groupsByPart(step) {
		component := componentOfGroups(job, a, groups)
		inherited := containerspec.OfComponent(job.Spec, component)
		if component == 0 && job.Spec.Kind != apiv1.JobKind_JOB_KIND_ALLOCATION {
			inherited = containerspec.ForLaterSteps(inherited)
		}
		c := containerspec.Inherit(specs[part].GetTaskOptions().GetContainer(), inherited)
		containers = append(containers, containerspec.WithDefault(c, job.Status.PartitionContainer, step.Spec.WorkDir))
	}
	if !slices.ContainsFunc(containers, containerspec.IsUsed) {
		return nil
	}
	for part, c := range containers {
		if !containerspec.IsUsed(c) {
			containers[part] = &apiv1.Container{None: true}
		}
	}
	return containers
}

// componentOfGroups returns the component of a job that has the first node of the groups.
func componentOfGroups(job *apiv1.Job, a *apiv1.Attempt, groups []*apiv1.NodeGroup) uint32 {
	if len(shape.Components(job.Spec.Resources)) < 2 || len(groups) == 0 || len(groups[0].Nodes) == 0 {
		return 0
	}
	for _, group := range a.Placement.GetGroups() {
		if slices.Contains(group.Nodes, groups[0].Nodes[0]) {
			return group.Component
		}
	}
	return 0
}

// CheckPartition checks a partition's default container.
func CheckPartition(p *apiv1.Partition) error {
	if p.ContainerImage == "" && p.ContainerMounts != "" {
		return fmt.Errorf("partition %s has container_mounts but no container_image", p.Name)
	}
	if (p.EnvironmentDir != "" || p.EnvironmentVersion > 0) && (p.ContainerImage == "" || !path.IsAbs(p.EnvironmentDir) || len(p.EnvironmentDir) > 1024) {
		return fmt.Errorf("the environment of partition %s needs a container_image to begin with, and an absolute environment_dir", p.Name)
	}
	if _, err := containerspec.OfPartition(p); err != nil {
		return fmt.Errorf("the default container of partition %s: %w", p.Name, err)
	}
	return nil
}
