package jobreport

import (
	"fmt"
	"strings"
	"time"

	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// RoleKind returns "service", or "work" for a role whose end the job waits for.
func RoleKind(role *apiv1.RoleStatus) string {
	if role.Service {
		return "service"
	}
	return "work"
}

// ReadyReplicas returns "2/3", or "-" for a role that has no readiness, or whose job has ended.
func ReadyReplicas(role *apiv1.RoleStatus) string {
	if isUnfollowed(role) {
		return "-"
	}
	return fmt.Sprintf("%d/%d", role.Ready, role.Wanted)
}

func isUnfollowed(role *apiv1.RoleStatus) bool { return role.IsOver && len(role.Replicas) == 0 }

// RoleNote says what a role is waiting for, or what went wrong with it; empty if nothing.
func RoleNote(role *apiv1.RoleStatus) string {
	var notes []string
	if role.Message != "" && !isUnfollowed(role) {
		notes = append(notes, role.Message)
	}
	if role.IsChanging {
		notes = append(notes, "replicas are being added, removed or replaced")
	}
	if role.UpdateMessage != "" {
		notes = append(notes, "the last update has failed: "+role.UpdateMessage)
	}
	return strings.Join(notes, "; ")
}

// StepOwner names what a step belongs to, such as "group 2", "replica 2 of rollout" or "trainer"; empty for an ordinary step.
func StepOwner(spec *apiv1.JobSpec, step *apiv1.Step) string {
	switch role, group := jobroles.OfStep(spec, step.Spec), step.Spec.GetGroup(); {
	case group == nil:
		return role.GetName()
	case role == nil:
		return fmt.Sprintf("group %d", group.Index)
	default:
		return fmt.Sprintf("replica %d of %s", group.Index, role.Name)
	}
}

// RoleRestarts has a line for each role whose replicas were restarted in an attempt, or whose update has failed.
func RoleRestarts(spec *apiv1.JobSpec, attempt *apiv1.Attempt) (lines []string) {
	states := attempt.GetRoles().GetStates()
	for i, state := range states[:min(len(states), len(spec.Roles))] {
		if state.Restarts > 0 {
			lines = append(lines, fmt.Sprintf("%s: restarts: %d; last failure: %s", spec.Roles[i].Name, state.Restarts, state.FailureMessage))
		}
		if state.UpdateMessage != "" {
			lines = append(lines, fmt.Sprintf("%s: the last update has failed: %s", spec.Roles[i].Name, state.UpdateMessage))
		}
	}
	return lines
}

// RoleUsage is what was allocated to a component while the job ran, without spares.
type RoleUsage struct {
	// Names are those of the roles that run on the component's nodes.
	Names                         []string
	NodeHours, CPUHours, GPUHours float64
}

func (u *RoleUsage) add(r *apiv1.ReleasedResources, hours float64) {
	u.NodeHours += float64(r.GetNodes()) * hours
	u.CPUHours += float64(r.GetCpus()) * hours
	u.GPUHours += float64(r.GetGpus()) * hours
}

// UsageByRole returns the usage of each component that has a role, over all attempts.
func UsageByRole(spec *apiv1.JobSpec, attempts []*apiv1.Attempt, now time.Time) (all []*RoleUsage) {
	components := map[uint32]*RoleUsage{}
	of := func(component uint32) *RoleUsage {
		if components[component] == nil {
			components[component] = &RoleUsage{}
		}
		return components[component]
	}
	for _, role := range spec.GetRoles() {
		usage := of(role.Component)
		if usage.Names = append(usage.Names, role.Name); len(usage.Names) == 1 {
			all = append(all, usage)
		}
	}
	for _, attempt := range attempts {
		if attempt.StartTime == nil {
			continue
		}
		start, end := attempt.StartTime.AsTime(), now
		if attempt.EndTime != nil {
			end = attempt.EndTime.AsTime()
		}
		for _, group := range attempt.Placement.GetGroups() {
			each := &apiv1.ReleasedResources{
				Nodes: 1, Cpus: uint32(notation.Mask(group.CpuMask).Count()), Gpus: uint32(notation.Mask(group.GpuMask).Count()),
			}
			of(group.Component).add(each, float64(len(group.Nodes))*max(0, end.Sub(start).Hours()))
		}
		for _, change := range attempt.Membership.GetChanges() {
			hoursBefore := change.Time.AsTime().Sub(start).Hours()
			of(change.GetComponent()).add(change.Released, hoursBefore)
			of(change.GetComponent()).add(change.Added, -hoursBefore)
		}
	}
	return all
}
