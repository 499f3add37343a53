package rolestate

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// Describe returns the roles of a job as the API shows them.
func Describe(v *state.View, job *apiv1.Job) (all []*apiv1.RoleStatus) {
	a := v.Attempt(job.Id, job.Status.Attempt)
	for index, role := range job.Spec.Roles {
		status := &apiv1.RoleStatus{
			Name: role.Name, Service: role.Service, Wanted: uint32(jobroles.CountWanted(job.Spec, role)), ReadyTimeoutS: jobroles.ReadyTimeoutS(role),
		}
		switch {
		case !jobroles.HasReplicas(role):
			status.IsOver, status.Message = true, "it has no readiness: declare --service or --ready for it"
		case a.GetState() == records.AttemptRunning:
			At(v, a, index).describe(status)
		case state.Ended(job.Status.State):
			status.IsOver, status.Message = true, "the job has ended: "+cmp.Or(job.Status.Sentence, "its script has exited")
		default:
			status.Message = "the job does not run: " + cmp.Or(job.Status.Sentence, "it waits for nodes")
		}
		if index < len(a.GetRoles().GetStates()) {
			status.Restarts = a.Roles.States[index].Restarts
		}
		all = append(all, status)
	}
	return all
}

func (r *Role) describe(status *apiv1.RoleStatus) {
	status.Wanted = uint32(r.Wanted())
	reason, hasEnded := "", true
	for position, replica := range r.State.Replicas {
		own := r.describeReplica(replica, position)
		status.Replicas = append(status.Replicas, own)
		hasEnded = hasEnded && own.State == apiv1.ReplicaState_REPLICA_STATE_ENDED
		if own.Address != "" {
			status.Ready++
		} else if reason == "" {
			reason = fmt.Sprintf("replica %d: %s", own.Id, own.Message)
		}
	}
	status.IsReady, status.IsOver = int(status.Ready) >= r.countNeeded(), hasEnded
	status.IsChanging, status.UpdateMessage = r.IsChanging(), r.State.UpdateMessage
	if !status.IsReady {
		status.Message = fmt.Sprintf("%d of %d replicas are ready; %s", status.Ready, r.countNeeded(), reason)
	}
}

func (r *Role) describeReplica(replica *apiv1.Replica, position int) *apiv1.ReplicaStatus {
	status := &apiv1.ReplicaStatus{Id: replica.Id, StepId: replica.StepId, Restarts: replica.Restarts, State: apiv1.ReplicaState_REPLICA_STATE_WAITING}
	nodes, step := r.NodesAt(position), r.StepOf(replica)
	var names []string
	for _, node := range nodes {
		if !records.IsVacant(r.Attempt, node) {
			names = append(names, r.view.Node(node).GetSpec().GetName())
		}
	}
	status.NodeList = notation.Fold(names)
	switch {
	case r.isServing(replica):
		status.State, status.Address = apiv1.ReplicaState_REPLICA_STATE_READY, replica.Address
	case replica.StopTime != nil:
		status.State, status.Message = apiv1.ReplicaState_REPLICA_STATE_STOPPING, replica.Message
	case Runs(step) && replica.WasReady:
		status.State, status.Message = apiv1.ReplicaState_REPLICA_STATE_UNREADY, replica.Message
	case Runs(step):
		status.State, status.Message = apiv1.ReplicaState_REPLICA_STATE_STARTING, cmp.Or(replica.Message, "it is starting")
	case len(names) < len(nodes):
		status.Message = "it waits for a replacement node"
	case step == nil:
		status.Message = "srun has not started it"
	case !r.Service && step.State == apiv1.StepState_STEP_STATE_COMPLETED:
		status.State, status.Message = apiv1.ReplicaState_REPLICA_STATE_ENDED, "its program has ended"
	default:
		status.Message = cmp.Or(replica.Message, "it is about to start")
	}
	return status
}

// AreServicesReady reports whether a running attempt has services, and all are ready.
func AreServicesReady(all []*Role) bool {
	isLate := func(r *Role) bool { return r.Service && r.countServing() < r.countNeeded() }
	return len(all) > 0 && jobroles.HasService(all[0].Spec) && !slices.ContainsFunc(all, isLate)
}
