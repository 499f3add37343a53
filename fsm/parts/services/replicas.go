package services

import (
	"cmp"
	"fmt"
	"math"
	"path"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/rolestate"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// NodesForStep returns the nodes on which a step that names a role may run, or why it cannot be created.
func NodesForStep(v *state.View, a *apiv1.Attempt, spec *apiv1.StepSpec) ([]uint32, *apiv1.ErrorDetail) {
	subject, job := txn.JobSubject(a.JobId), v.Job(a.JobId).Spec
	role := jobroles.OfStep(job, spec)
	if role == nil || spec.Group != nil && (!jobroles.HasReplicas(role) || jobroles.IsScript(job) || len(spec.Parts) > 0) {
		return nil, txn.Refuse("STEP_IMPOSSIBLE", subject, "job %d has no role %d that can take this step", a.JobId, spec.GetRole())
	}
	r := rolestate.At(v, a, int(spec.GetRole()))
	if spec.Group == nil {
		return r.Nodes(), nil
	}
	position := r.Find(spec.Group.Index)
	if position < 0 || r.State.Replicas[position].IsLeaving {
		return nil, txn.Refuse("REPLICA_GONE", subject, "the role %s has no replica %d", r.Name, spec.Group.Index)
	}
	nodes, why := r.NodesAt(position), ""
	switch {
	case r.State.Replicas[position].CreateTime != nil:
		why = "has a step"
	case slices.ContainsFunc(nodes, func(node uint32) bool { return records.IsVacant(a, node) }):
		why = "waits for a replacement node"
	case r.Scope() == jobroles.ScopeRole && r.IsAnyEnding():
		why = "waits until the role's other replicas have stopped"
	default:
		return nodes, nil
	}
	return nil, txn.Refuse("STEP_BUSY", subject, "replica %d of the role %s %s", spec.Group.Index, r.Name, why)
}

// NoteStep completes the new step of a replica, which is about to be stored, and records it.
func (m *Manager) NoteStep(step *apiv1.Step) {
	r, position := rolestate.OfStep(m.View(), step)
	next := rolestate.CopyState(r.State)
	replica := rolestate.EditReplica(next, position)
	args, version := r.Program(replica)
	if len(args) > 0 {
		if len(step.Spec.Args) > 0 && step.Spec.Name == path.Base(step.Spec.Args[0]) { // srun has named it after its own program.
			step.Spec.Name = path.Base(args[0])
		}
		step.Spec.Args = args
	}
	replica.StepId, replica.Version, replica.CreateTime = new(step.Id), version, m.Now()
	m.StoreState(r, next)
}

// TakeReadiness records what the first node of a replica has found. a may be nil.
func (m *Manager) TakeReadiness(a *apiv1.Attempt, n *apiv1.Node, report *logv1.Readiness) {
	step := m.State.Step(a.GetJobId(), a.GetNumber(), report.StepId)
	if !rolestate.Runs(step) || shape.Nodes(step.Placement)[0] != n.Number || report.Port == 0 || report.Port > math.MaxUint16 {
		return
	}
	r, position := rolestate.OfStep(m.View(), step)
	if r == nil {
		return
	}
	next := rolestate.CopyState(r.State)
	replica := rolestate.EditReplica(next, position)
	if replica.StepId == nil { // It is a script, or was adopted after a restore.
		replica.StepId, replica.CreateTime = new(step.Id), m.Now()
	}
	if replica.GetStepId() != step.Id || replica.StopTime != nil {
		return
	}
	if report.IsReady {
		replica.Address, replica.WasReady, replica.UnreadyTime, replica.Message = addressOf(n, report.Port), true, nil, ""
	} else {
		replica.Address, replica.Message = "", "its probe fails"
		if report.Message != "" && len(report.Message) <= bounds.MaxNameBytes {
			replica.Message += ": " + report.Message
		}
		if replica.WasReady {
			replica.UnreadyTime = cmp.Or(replica.UnreadyTime, m.Now())
		}
	}
	m.StoreState(r, next)
}

func addressOf(n *apiv1.Node, port uint32) string {
	host := cmp.Or(n.Spec.TaskAddress, n.Spec.Name)
	if isIPv6 := strings.Contains(host, ":"); isIPv6 {
		host = "[" + host + "]"
	}
	return fmt.Sprintf("%s:%d", host, port)
}

// AddReplicas gives a role so many more replicas. The caller has added their nodes.
func (m *Manager) AddReplicas(r *rolestate.Role, count int) {
	next := rolestate.CopyState(r.State)
	rolestate.AddReplicas(next, count)
	if r.IsUpdating() {
		next.UpdateTime = m.Now()
	}
	m.StoreState(r, next)
}
