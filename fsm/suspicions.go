package fsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/firsterrors"
	"github.com/muster-hpc/muster/fsm/internal/incidents"
	"github.com/muster-hpc/muster/fsm/level"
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

// avoidSuspects keeps a job away from the nodes that a diagnosis replaces. group is the step that failed, or nil if
// the whole attempt did.
func (m *Machine) avoidSuspects(a *apiv1.Attempt, group *apiv1.Step, c diagnosis.Case, d *apiv1.Diagnosis, names ...string) {
	earlier := m.s.Job(a.JobId).Status.AvoidedNodes
	for _, name := range names {
		n := m.s.NodeByName(name)
		if n == nil { // It was removed since.
			continue
		}
		suspect := &apiv1.AvoidedNode{Node: name, Resumes: n.Resumes, Machine: n.Power.GetMachine()}
		if m.s.Level() < level.ConfirmedSuspects {
			m.chargeSuspect(suspect, a.JobId, d.ActionMessage)
		} else {
			suspect.Position = uint32(slices.Index(records.NodesOf(a.Placement), n.Number) + 1)
			// A node is repaired only after two failures there, so a line of output is no shorter way to that.
			hasFailedBefore := !d.BlamesByOutput || firsterrors.WasReported(n)
			if hasFailedBefore && diagnosis.MayBeConfirmed(c, d, suspect, earlier) {
				suspect.Suspicion = newSuspicion(a, group, c, suspect)
			}
		}
		m.changeJob(m.s.Job(a.JobId), func(s *apiv1.JobStatus) {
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
func (m *Machine) chargeSuspect(suspect *apiv1.AvoidedNode, job uint32, message string) {
	fault := &apiv1.NodeFault{Time: m.now(), JobId: job, Sentence: message, Reported: true, Suspected: true}
	n := m.s.NodeByName(suspect.Node)
	if suspect.Machine != "" && suspect.Machine != n.Power.GetMachine() {
		m.changeMachine(suspect.Machine, func(record *logv1.MachineRecord) { record.Faults = withFault(record.Faults, fault) })
		return
	}
	m.changeNode(n, func(n *apiv1.Node) { n.Faults = withFault(n.Faults, fault) })
}

// clearSuspects takes back the blame of a job's last suspects, because the job has failed without them too.
func (m *Machine) clearSuspects(job *apiv1.Job, suspects []string) {
	for _, name := range suspects {
		if n := m.s.NodeByName(name); n != nil {
			m.changeNode(n, func(n *apiv1.Node) {
				n.Faults = slices.DeleteFunc(slices.Clone(n.Faults), func(f *apiv1.NodeFault) bool { return f.Suspected && f.JobId == job.Id })
			})
		}
	}
	m.changeJob(job, func(s *apiv1.JobStatus) { s.AvoidedNodes = withoutAvoided(s.AvoidedNodes, suspects...) })
}

// judgeSuspects closes the suspicions that an attempt has decided.
func (m *Machine) judgeSuspects(a *apiv1.Attempt) {
	for _, suspect := range m.s.Job(a.JobId).Status.AvoidedNodes {
		if !hasSuspicion(suspect) {
			continue
		}
		switch diagnosis.JudgeSuspect(&m.s.View, a, suspect) {
		case diagnosis.Undecided:
			continue
		case diagnosis.Confirmed:
			m.chargeSuspect(suspect, a.JobId, "a job failed or stalled first here, and got further without this node")
			incidents.ConfirmSuspect(m.tx(), a, suspect)
		case diagnosis.Dropped:
		}
		m.changeJob(m.s.Job(a.JobId), func(s *apiv1.JobStatus) {
			closeSuspicions(s, func(n *apiv1.AvoidedNode) bool { return n.Node == suspect.Node })
		})
	}
}

func hasSuspicion(n *apiv1.AvoidedNode) bool { return n.Suspicion != nil }

// closeSuspicions leaves the nodes avoided, which costs other jobs nothing.
func closeSuspicions(s *apiv1.JobStatus, which func(*apiv1.AvoidedNode) bool) {
	s.AvoidedNodes = slices.Clone(s.AvoidedNodes)
	for i, n := range s.AvoidedNodes {
		if which(n) {
			s.AvoidedNodes[i] = proto.CloneOf(n)
			s.AvoidedNodes[i].Suspicion = nil
		}
	}
}
