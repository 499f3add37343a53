package updates

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/parts/blame"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// This file takes a running job off the nodes that it reports.

// maxReasonBytes is the limit of a health check's reason, beside which a report is shown.
const maxReasonBytes = 500

// reportNodes makes a job exclude nodes. The leader finds replacements, unless the job leaves at once. caller is the attempt that asks, or 0.
func (m *Manager) reportNodes(job *apiv1.Job, caller uint32, r *apiv1.NodeReport) *apiv1.ErrorDetail {
	nodes, refusal := m.checkReport(job, caller, r)
	if refusal != nil {
		return refusal
	}
	m.ChangeSpec(job, func(s *apiv1.JobSpec, _ *apiv1.JobStatus) { s.Resources = withExcluded(s.Resources, r.Nodes) })
	for _, node := range nodes {
		a, n := m.LastAttempt(job), m.State.Node(node)
		if records.ReportOn(a, node) != nil {
			continue
		}
		report := &apiv1.ReportedNode{Node: node, Message: fmt.Sprintf("node %s was reported: %s", n.Spec.Name, r.Reason)}
		m.ChangeMembership(a, func(members *apiv1.NodeMembership) { members.Reported = append(slices.Clone(members.Reported), report) })
		m.ChangeNode(n, func(n *apiv1.Node) {
			n.Faults = blame.WithFault(n.Faults, &apiv1.NodeFault{Time: m.Now(), JobId: job.Id, Sentence: report.Message, Reported: true})
		})
	}
	if r.Immediately {
		m.leaveReportedNodes(m.LastAttempt(job), nodes)
	}
	return nil
}

// checkReport returns the numbers of the reported nodes.
func (m *Manager) checkReport(job *apiv1.Job, caller uint32, r *apiv1.NodeReport) ([]uint32, *apiv1.ErrorDetail) {
	a, subject := m.LastAttempt(job), txn.JobSubject(job.Id)
	switch {
	case caller != 0 && caller != a.GetNumber():
		return nil, txn.Refuse("ATTEMPT_STALE", subject, "attempt %d of job %d is over; it cannot report a node", caller, job.Id)
	case a.GetState() != records.AttemptRunning:
		return nil, txn.Refuse("JOB_NOT_RUNNING", subject, "job %d is not running; exclude nodes from a pending job with scontrol update ExcNodeList", job.Id)
	case !job.Spec.Requeue:
		return nil, txn.Refuse("JOB_NOT_REQUEUEABLE", subject, "job %d cannot restart on other nodes; submit it again with --exclude", job.Id)
	case len(r.GetNodes()) == 0 || r.Reason == "" || len(r.Reason) > maxReasonBytes || notation.Printable(r.Reason) != r.Reason:
		return nil, txn.Refuse("REPORT_INVALID", subject, "a report needs nodes, and a reason of one line with at most %d bytes", maxReasonBytes)
	}
	var nodes []uint32
	has := records.SetOf(records.NodesOf(a.Placement))
	for _, name := range slices.Compact(slices.Sorted(slices.Values(r.Nodes))) {
		number := m.State.NodeByName(name).GetNumber()
		if !has[number] || records.IsVacant(a, number) {
			return nil, txn.Refuse("REPORT_INVALID", subject, "job %d does not run on %.100q; name some of %s", job.Id, name, job.Status.NodeList)
		}
		nodes = append(nodes, number)
	}
	return nodes, nil
}

// leaveReportedNodes stops their groups, or else the attempt. No node is charged with a failure.
func (m *Manager) leaveReportedNodes(a *apiv1.Attempt, nodes []uint32) {
	for _, node := range nodes {
		message := records.ReportOn(a, node).Message
		if !m.Attempts.MayVacate(a, node) {
			m.Attempts.Finish(a, outcome.Ending{Class: records.ClassHardware, Message: message})
			return
		}
		a = m.Attempts.Vacate(a, node, &apiv1.NodeChange{Cause: records.CauseReported, Message: message})
	}
}

// withExcluded returns a copy of a request that excludes further nodes.
func withExcluded(old *apiv1.ResourceRequest, names []string) *apiv1.ResourceRequest {
	request := cmp.Or(proto.CloneOf(old), &apiv1.ResourceRequest{})
	for _, component := range shape.Components(request) {
		component.Exclude = slices.Compact(slices.Sorted(slices.Values(slices.Concat(component.Exclude, names))))
	}
	return request
}
