package desired

import (
	"cmp"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/rolestate"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// roleFacts are what the orders of an attempt say of its roles.
type roleFacts struct {
	roles     []*apiv1.RoleStatus
	listeners map[uint32]bool
}

// describeRoles keeps only what the members file needs. That changes with the attempt's record, whereas a replica's state and the
// messages also follow its step.
func describeRoles(view *fsm.View, job *apiv1.Job, a *apiv1.Attempt) *roleFacts {
	facts := &roleFacts{listeners: records.SetOf(rolestate.Listeners(view, a))}
	for _, role := range rolestate.Describe(view, job) {
		brief := &apiv1.RoleStatus{Name: role.Name, Service: role.Service, Wanted: role.Wanted, IsReady: role.IsReady}
		for _, r := range role.Replicas {
			brief.Replicas = append(brief.Replicas, &apiv1.ReplicaStatus{Id: r.Id, NodeList: r.NodeList, Address: r.Address, Restarts: r.Restarts})
		}
		facts.roles = append(facts.roles, brief)
	}
	return facts
}

// orderRoles completes the order of an attempt with roles.
func orderRoles(view *fsm.View, d *nodev1.DesiredAttempt, a *apiv1.Attempt, number uint32, known *Gangs) {
	facts := cmp.Or(known, NewGangs()).roles.findOrMake(a, func() *roleFacts { return describeRoles(view, d.Job, a) })
	if facts.listeners[number] {
		d.Roles, d.RolesGeneration = facts.roles, a.Roles.GetGeneration()
	}
	for _, s := range d.Steps {
		isEndingTrainer := s.Step.Ending && jobroles.IsReplica(s.Step.Spec) && !jobroles.IsServiceStep(d.Job.Spec, s.Step.Spec)
		// It was stopped because another replica has failed, so it may be stuck in a collective, and the role's restart waits for it.
		if isEndingTrainer && view.Step(a.JobId, a.Number, s.Step.Id).Diagnosis.GetAction() == records.ActionInPlace {
			d.KillGraceS = min(d.KillGraceS, view.Settings().GetRecoveryGraceS())
		}
	}
}
