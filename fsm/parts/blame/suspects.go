package blame

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/firsterrors"
	"github.com/muster-hpc/muster/fsm/internal/incidents"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/store"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// This file keeps the nodes that a job has blamed without proof.
//
// Invariant: from level.ConfirmedSuspects on, a suspicion is only in the job's status until it is confirmed. So no
// repair, report or other job can depend on it.

// maxAvoidedNodes bounds a list that goes to every node of the job with each order.
const maxAvoidedNodes = 256

// AvoidSuspects keeps a job away from the nodes that a diagnosis replaces. group is the step that failed, or nil if
// the whole attempt did.
func (m *Manager) AvoidSuspects(a *apiv1.Attempt, group *apiv1.Step, c diagnosis.Case, d *apiv1.Diagnosis, names ...string) {
	earlier := m.State.Job(a.JobId).Status.AvoidedNodes
	for _, name := range names {
		n := m.State.NodeByName(name)
		if n == nil { // It was removed since.
			continue
		}
		suspect := &apiv1.AvoidedNode{Node: name, Resumes: n.Resumes, Machine: n.Power.GetMachine()}
		if m.State.Level() < level.ConfirmedSuspects {
			m.chargeSuspect(suspect, a.JobId, d.ActionMessage)
		} else {
			suspect.Position = uint32(slices.Index(records.NodesOf(a.Placement), n.Number) + 1)
			// A node is repaired only after two failures there, so a line of output is no shorter way to that.
			hasFailedBefore := !d.BlamesByOutput || firsterrors.WasReported(n)
			if hasFailedBefore && diagnosis.MayBeConfirmed(c, d, suspect, earlier) {
				suspect.Suspicion = newSuspicion(a, group, c, suspect)
			}
		}
		m.ChangeJob(m.State.Job(a.JobId), func(s *apiv1.JobStatus) {
			avoided := append(withoutAvoided(s.AvoidedNodes, name), suspect)
			s.AvoidedNodes = avoided[max(0, len(avoided)-maxAvoidedNodes):]
		})
	}
}

func newSuspicion(a *apiv1.Attempt, group *apiv1.Step, c diagnosis.Case, suspect *apiv1.AvoidedNode) *apiv1.Suspicion {
	s := &apiv1.Suspicion{Attempt: a.Number, Time: c.Now, LeastRunS: diagnosis.LeastRunS(c, suspect)}
	if group != nil {
		s.Step = new(group.Id)
	}
	return s
}

func withoutAvoided(avoided []*apiv1.AvoidedNode, names ...string) []*apiv1.AvoidedNode {
	return slices.DeleteFunc(slices.Clone(avoided), func(n *apiv1.AvoidedNode) bool { return slices.Contains(names, n.Node) })
}

// chargeSuspect enters a suspicion in the node's history, where the repair rules find it. If the node was a pod
// that is gone, its machine is charged.
func (m *Manager) chargeSuspect(suspect *apiv1.AvoidedNode, job uint32, message string) {
	fault := &apiv1.NodeFault{Time: m.Now(), JobId: job, Sentence: message, Reported: true, Suspected: true}
	n := m.State.NodeByName(suspect.Node)
	if suspect.Machine != "" && suspect.Machine != n.Power.GetMachine() {
		m.ChangeMachine(suspect.Machine, func(record *logv1.MachineRecord) { record.Faults = WithFault(record.Faults, fault) })
		return
	}
	m.ChangeNode(n, func(n *apiv1.Node) { n.Faults = WithFault(n.Faults, fault) })
}

// ClearSuspects takes back the blame of a job's last suspects, because the job has failed without them too.
func (m *Manager) ClearSuspects(job *apiv1.Job, suspects []string) {
	for _, name := range suspects {
		if n := m.State.NodeByName(name); n != nil {
			m.ChangeNode(n, func(n *apiv1.Node) {
				n.Faults = slices.DeleteFunc(slices.Clone(n.Faults), func(f *apiv1.NodeFault) bool { return f.Suspected && f.JobId == job.Id })
			})
		}
	}
	m.ChangeJob(job, func(s *apiv1.JobStatus) { s.AvoidedNodes = withoutAvoided(s.AvoidedNodes, suspects...) })
}

// JudgeSuspects closes the suspicions that an attempt has decided.
func (m *Manager) JudgeSuspects(a *apiv1.Attempt) {
	for _, suspect := range m.State.Job(a.JobId).Status.AvoidedNodes {
		if !store.HasSuspicion(suspect) {
			continue
		}
		switch diagnosis.JudgeSuspect(m.View(), a, suspect) {
		case diagnosis.Undecided:
			continue
		case diagnosis.Confirmed:
			m.chargeSuspect(suspect, a.JobId, "a job failed or stalled first here, and got further without this node")
			incidents.ConfirmSuspect(m.Tx, a, suspect)
		case diagnosis.Dropped:
		}
		m.ChangeJob(m.State.Job(a.JobId), func(s *apiv1.JobStatus) {
			store.CloseSuspicions(s, func(n *apiv1.AvoidedNode) bool { return n.Node == suspect.Node })
		})
	}
}
