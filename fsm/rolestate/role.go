package rolestate

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Role is one role of an attempt in a view.
type Role struct {
	*apiv1.JobRole
	// Index is its place in JobSpec.roles.
	Index   int
	Spec    *apiv1.JobSpec
	Attempt *apiv1.Attempt
	State   *apiv1.RoleState

	view *state.View
	// nodes are those of its component in rank order, with the nodes that have left vacant slots.
	nodes []uint32
}

// All returns the roles of an attempt.
func All(v *state.View, a *apiv1.Attempt) (all []*Role) {
	for index := range v.Job(a.JobId).Spec.Roles {
		all = append(all, At(v, a, index))
	}
	return all
}

// At returns the role with an index. One that has no stored state yet has replicas without steps.
func At(v *state.View, a *apiv1.Attempt, index int) *Role {
	spec := v.Job(a.JobId).Spec
	r := &Role{JobRole: spec.Roles[index], Index: index, Spec: spec, Attempt: a, view: v}
	for _, group := range a.Placement.Groups {
		if group.Component == r.Component {
			r.nodes = append(r.nodes, group.Nodes...)
		}
	}
	if index < len(a.Roles.GetStates()) {
		r.State = a.Roles.States[index]
		return r
	}
	r.State = &apiv1.RoleState{}
	if jobroles.HasReplicas(r.JobRole) {
		AddReplicas(r.State, len(r.Nodes())/r.Size())
	}
	return r
}

// OfStep returns the role of a replica's step and the replica's position; nil if the step is none, or its replica is gone.
func OfStep(v *state.View, step *apiv1.Step) (r *Role, position int) {
	spec, a := v.Job(step.JobId).Spec, v.Attempt(step.JobId, step.Attempt)
	switch {
	case step.Id == state.BatchStep && jobroles.IsScript(spec):
		return At(v, a, 0), 0
	case !jobroles.IsReplica(step.Spec):
		return nil, 0
	}
	r = At(v, a, int(step.Spec.GetRole()))
	if position = r.Find(step.Spec.Group.Index); position < 0 {
		return nil, 0
	}
	return r, position
}

// AddReplicas appends new replicas to a state that is not stored yet.
func AddReplicas(s *apiv1.RoleState, count int) {
	for range count {
		s.Replicas = append(s.Replicas, &apiv1.Replica{Id: s.NextId, Version: s.Version})
		s.NextId++
	}
}

// Size returns the number of nodes of each replica.
func (r *Role) Size() int { return jobroles.GroupSize(r.Spec, r.JobRole) }

// Wanted returns the number of replicas that the role should have.
func (r *Role) Wanted() int {
	return cmp.Or(int(r.State.Wanted), jobroles.CountWanted(r.Spec, r.JobRole))
}

// Scope returns what restarts when one of its replicas fails.
func (r *Role) Scope() apiv1.RestartScope { return jobroles.Scope(r.Spec, r.JobRole) }

// ScopeOf is Scope for one replica. A program that an update only tries out never takes other replicas with it.
func (r *Role) ScopeOf(replica *apiv1.Replica) apiv1.RestartScope {
	if isOnTrial := r.IsUpdating() == (replica.Version == r.State.Version); isOnTrial {
		return jobroles.ScopeReplica
	}
	return r.Scope()
}

// IsAnyEnding reports whether the step of some replica is being ended, or has ended and was not dealt with yet.
func (r *Role) IsAnyEnding() bool {
	return slices.ContainsFunc(r.State.Replicas, func(replica *apiv1.Replica) bool {
		step := r.StepOf(replica)
		return replica.CreateTime != nil && (step.GetEnding() || state.StepEnded(step.GetState()))
	})
}

// Nodes returns the role's nodes in rank order, with those that have left vacant slots.
func (r *Role) Nodes() []uint32 {
	if r.Shared != nil {
		return r.nodes[:min(len(r.nodes), int(r.Shared.Nodes))]
	}
	return r.nodes
}

// NodesAt returns the nodes of the replica at a position. The extra replica of a role that shares nodes runs beside the first.
func (r *Role) NodesAt(position int) []uint32 {
	nodes, size := r.Nodes(), r.Size()
	if len(nodes) < size {
		return nil
	}
	return nodes[position%(len(nodes)/size)*size:][:size]
}

// Find returns the position of the replica with an id, or -1. Ids rise with the position.
func (r *Role) Find(id uint32) int {
	position, isFound := slices.BinarySearchFunc(r.State.Replicas, id, func(replica *apiv1.Replica, id uint32) int { return cmp.Compare(replica.Id, id) })
	if !isFound {
		return -1
	}
	return position
}

// StepOf returns the last step of a replica; nil if it has had none.
func (r *Role) StepOf(replica *apiv1.Replica) *apiv1.Step {
	if jobroles.IsScript(r.Spec) {
		return r.view.Step(r.Attempt.JobId, r.Attempt.Number, state.BatchStep)
	}
	if replica.StepId == nil {
		return nil
	}
	return r.view.Step(r.Attempt.JobId, r.Attempt.Number, *replica.StepId)
}

// Runs reports whether a step, which may be nil, runs and was not told to end.
func Runs(step *apiv1.Step) bool {
	return step.GetState() == apiv1.StepState_STEP_STATE_RUNNING && !step.Ending
}

func (r *Role) isServing(replica *apiv1.Replica) bool {
	return replica.Address != "" && r.Attempt.State == records.AttemptRunning && Runs(r.StepOf(replica))
}

// countServing reads no step, because each plan begins by withdrawing the addresses of the steps that are ending.
func (r *Role) countServing() (count int) {
	for _, replica := range r.State.Replicas {
		if replica.Address != "" {
			count++
		}
	}
	return count
}

// countNeeded returns the ready replicas with which the role is ready.
func (r *Role) countNeeded() int {
	return cmp.Or(int(r.MinGroups), max(1, min(r.Wanted(), len(r.State.Replicas))))
}

// IsUpdating reports whether an update is in progress.
func (r *Role) IsUpdating() bool { return r.State.OldVersion != nil }

// Program returns what a replica's next step runs instead of srun's program, which may be nothing, and its version.
func (r *Role) Program(replica *apiv1.Replica) (args []string, version uint32) {
	switch {
	case !r.IsUpdating():
		return r.Args, r.State.Version
	case replica.Version == r.State.Version:
		return r.NextArgs, replica.Version
	default:
		return r.Args, replica.Version
	}
}

// MayVacate reports whether the roles on a node all go on while it is replaced. The script's node is never replaced.
func MayVacate(v *state.View, a *apiv1.Attempt, node uint32) bool {
	return holdsOn(v, a, node, func(r *Role) bool { return r.Scope() != jobroles.ScopeJob })
}

// MayMove reports whether a node can leave without a notice to the job, because it runs only a replica that another can replace.
func MayMove(v *state.View, a *apiv1.Attempt, node uint32) bool {
	return holdsOn(v, a, node, (*Role).canMove)
}

func (r *Role) canMove() bool { return r.Service && r.Shared == nil && r.Scope() != jobroles.ScopeJob }

func holdsOn(v *state.View, a *apiv1.Attempt, node uint32, condition func(*Role) bool) bool {
	if _, index := records.HeldOn(a, node); index <= 0 || a.State != records.AttemptRunning {
		return false
	}
	return !slices.ContainsFunc(All(v, a), func(r *Role) bool { return slices.Contains(r.Nodes(), node) && !condition(r) })
}

// Listeners returns the nodes whose members file follows the job's addresses. Some may be listed twice.
func Listeners(v *state.View, a *apiv1.Attempt) []uint32 {
	nodes := slices.Clone(a.Placement.Groups[0].Nodes[:1])
	for _, r := range All(v, a) {
		if jobroles.Listens(r.Spec, r.JobRole) {
			nodes = append(nodes, r.Nodes()...)
		}
	}
	return nodes
}
