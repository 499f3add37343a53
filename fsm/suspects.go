package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// This file has what wastes a running job's time without a failure: nodes that the job reports, stragglers, and idle GPUs.

const (
	causeReported = apiv1.NodeChange_CAUSE_REPORTED
	// maxReasonBytes is the limit of a health check's reason, beside which a report is shown.
	maxReasonBytes = 500
)

// reportOn returns nil unless an attempt wants to leave a node.
func reportOn(a *apiv1.Attempt, node uint32) *apiv1.ReportedNode {
	for _, report := range a.Membership.GetReported() {
		if report.Node == node {
			return report
		}
	}
	return nil
}

// reportNodes makes a job exclude nodes. The leader finds replacements, unless the job leaves at once. caller is the attempt that asks, or 0.
func (m *Machine) reportNodes(job *apiv1.Job, caller uint32, r *apiv1.NodeReport) *apiv1.ErrorDetail {
	nodes, refusal := m.checkReport(job, caller, r)
	if refusal != nil {
		return refusal
	}
	m.changeSpec(job, func(s *apiv1.JobSpec, _ *apiv1.JobStatus) { s.Resources = withExcluded(s.Resources, r.Nodes) })
	for _, node := range nodes {
		a, n := m.lastAttempt(job), m.s.Node(node)
		if reportOn(a, node) != nil {
			continue
		}
		report := &apiv1.ReportedNode{Node: node, Message: fmt.Sprintf("node %s was reported: %s", n.Spec.Name, r.Reason)}
		m.changeMembership(a, func(members *apiv1.NodeMembership) { members.Reported = append(slices.Clone(members.Reported), report) })
		m.changeNode(n, func(n *apiv1.Node) {
			n.Faults = withFault(n.Faults, &apiv1.NodeFault{Time: m.now(), JobId: job.Id, Sentence: report.Message, Reported: true})
		})
	}
	if r.Immediately {
		m.leaveReportedNodes(m.lastAttempt(job), nodes)
	}
	return nil
}

// checkReport returns the numbers of the reported nodes.
func (m *Machine) checkReport(job *apiv1.Job, caller uint32, r *apiv1.NodeReport) ([]uint32, *apiv1.ErrorDetail) {
	a, subject := m.lastAttempt(job), txn.JobSubject(job.Id)
	switch {
	case caller != 0 && caller != a.GetNumber():
		return nil, txn.Refuse("ATTEMPT_STALE", subject, "attempt %d of job %d is over; it cannot report a node", caller, job.Id)
	case a.GetState() != attemptRunning:
		return nil, txn.Refuse("JOB_NOT_RUNNING", subject, "job %d is not running; exclude nodes from a pending job with scontrol update ExcNodeList", job.Id)
	case !job.Spec.Requeue:
		return nil, txn.Refuse("JOB_NOT_REQUEUEABLE", subject, "job %d cannot restart on other nodes; submit it again with --exclude", job.Id)
	case len(r.GetNodes()) == 0 || r.Reason == "" || len(r.Reason) > maxReasonBytes || notation.Printable(r.Reason) != r.Reason:
		return nil, txn.Refuse("REPORT_INVALID", subject, "a report needs nodes, and a reason of one line with at most %d bytes", maxReasonBytes)
	}
	var nodes []uint32
	has := setOf(records.NodesOf(a.Placement))
	for _, name := range slices.Compact(slices.Sorted(slices.Values(r.Nodes))) {
		number := m.s.NodeByName(name).GetNumber()
		if !has[number] || isVacant(a, number) {
			return nil, txn.Refuse("REPORT_INVALID", subject, "job %d does not run on %.100q; name some of %s", job.Id, name, job.Status.NodeList)
		}
		nodes = append(nodes, number)
	}
	return nodes, nil
}

// leaveReportedNodes stops their groups, or else the attempt. No node is charged with a failure.
func (m *Machine) leaveReportedNodes(a *apiv1.Attempt, nodes []uint32) {
	for _, node := range nodes {
		message := reportOn(a, node).Message
		if !m.mayVacate(a, node) {
			m.finishAttempt(a, ending{class: classHardware, sentence: message})
			return
		}
		a = m.vacate(a, node, &apiv1.NodeChange{Cause: causeReported, Message: message})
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

// toleratingOwnNodes returns a copy of a job with groups that does not exclude the nodes of its attempt, because those leave in turn.
func toleratingOwnNodes(v *View, job *apiv1.Job, a *apiv1.Attempt) *apiv1.Job {
	tolerant, has := state.CopyJob(job), setOf(records.NodesOf(a.Placement))
	tolerant.Spec = state.CopyJobSpec(job.Spec)
	request := proto.CloneOf(job.Spec.Resources)
	request.Exclude = slices.DeleteFunc(request.Exclude, func(name string) bool { return has[v.NodeByName(name).GetNumber()] })
	tolerant.Spec.Resources = request
	return tolerant
}

// observeAttempt records what the leader has found, and applies the site's policy for idle GPUs.
func (m *Machine) observeAttempt(c *logv1.ObserveAttempt) *logv1.Result {
	a, refusal := m.runningAttempt(c.JobId, c.Fence)
	if refusal != nil {
		return txn.Refused(refusal)
	}
	job := m.s.Job(a.JobId)
	seen := &apiv1.Observations{Time: m.now(), Stragglers: c.Stragglers}
	flags, cancels := recovery.JudgeIdleGPUs(m.s.Settings(), job, a, c.GpusIdleS)
	if flags {
		seen.GpusIdleSince = cmp.Or(a.Observations.GetGpusIdleSince(), &timestamppb.Timestamp{Seconds: m.now().Seconds - int64(c.GpusIdleS)})
	} else if len(seen.Stragglers) == 0 {
		seen = nil
	}
	next := state.CopyAttempt(a)
	next.Observations, next.Revision = seen, m.rev
	m.s.PutAttempt(next)
	m.changeJob(job, func(s *apiv1.JobStatus) { s.Observations = seen })
	if cancels {
		m.finishAttempt(next, ending{
			class: apiv1.FailureClass_FAILURE_CLASS_CANCELLED, exit: exit{signal: sigterm},
			sentence: fmt.Sprintf("cancelled because all its GPUs were idle for %v (the cluster's idle_gpus policy)", time.Duration(c.GpusIdleS)*time.Second),
		})
	}
	return &logv1.Result{Attempt: a.Number}
}
