package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

const (
	causeResize = apiv1.NoticeCause_NOTICE_CAUSE_RESIZE
	causeDrain  = apiv1.NoticeCause_NOTICE_CAUSE_DRAIN
)

func isElastic(job *apiv1.Job) bool { return job.Spec.Recovery.GetElastic() != nil }

func refuseResize(job *apiv1.Job, format string, args ...any) *apiv1.ErrorDetail {
	return txn.Refuse("RESIZE_INVALID", txn.JobSubject(job.Id), "job %d %s", job.Id, fmt.Sprintf(format, args...))
}

// resize shrinks a running job, or gives an elastic one another range of sizes.
func (m *Machine) resize(job *apiv1.Job, r *apiv1.JobResize) *apiv1.ErrorDetail {
	a := m.lastAttempt(job)
	if a.GetState() != attemptRunning || suspension.Holds(a.Suspension) {
		return txn.Refuse("JOB_NOT_RUNNING", txn.JobSubject(job.Id), "job %d is not running; resize it when it runs", job.Id)
	}
	leaving, refusal := m.findLeavingNodes(job, a, r)
	if refusal != nil {
		return refusal
	}
	if isElastic(job) {
		return m.resizeElastic(job, a, r, leaving)
	}
	if r.Nodes > job.Status.NumNodes {
		return refuseResize(job, "has %d nodes, and only a job submitted with --elastic can grow", job.Status.NumNodes)
	}
	if len(leaving) == 0 {
		return nil
	}
	if refusal := m.checkShrink(job, a, leaving); refusal != nil {
		return refusal
	}
	m.shrink(a, leaving)
	return nil
}

// findLeavingNodes returns the nodes that a request does not keep, in rank order.
func (m *Machine) findLeavingNodes(job *apiv1.Job, a *apiv1.Attempt, r *apiv1.JobResize) ([]uint32, *apiv1.ErrorDetail) {
	nodes := records.NodesOf(a.Placement)
	if (r.Nodes == 0) == (len(r.NodeList) == 0) {
		return nil, refuseResize(job, "must keep at least one node: give either their number or their names")
	}
	if r.Nodes != 0 {
		return nodes[min(int(r.Nodes), len(nodes)):], nil
	}
	has, stays := setOf(nodes), map[uint32]bool{}
	for _, name := range r.NodeList {
		number := m.s.NodeByName(name).GetNumber()
		if !has[number] {
			return nil, refuseResize(job, "does not run on %q; name some of %s", name, job.Status.NodeList)
		}
		stays[number] = true
	}
	return slices.DeleteFunc(nodes, func(n uint32) bool { return stays[n] }), nil
}

func (m *Machine) checkShrink(job *apiv1.Job, a *apiv1.Attempt, leaving []uint32) *apiv1.ErrorDetail {
	slots, leaves := slotsOf(a.Placement), setOf(leaving)
	if job.Spec.Kind == apiv1.JobKind_JOB_KIND_BATCH && leaves[slots[0].node] {
		return refuseResize(job, "runs its script on %s; keep that node", m.s.Node(slots[0].node).Spec.Name)
	}
	if job.Spec.Kind == apiv1.JobKind_JOB_KIND_RUN && !job.Spec.NoKill && (job.Spec.AutomaticRecovery || m.s.Level() < level.ShrinkingSteps) {
		return refuseResize(job, "is one step on all its nodes, and would end with it; start such a job with --no-kill or --elastic")
	}
	if size := groupSizeOf(job); size > 0 {
		staying := len(slots) - len(leaving)
		if staying%size != 0 || slots[staying].node != leaving[0] {
			return refuseResize(job, "can release only its last groups; give a multiple of %d as NumNodes", size)
		}
	}
	for component := range uint32(len(shape.Components(job.Spec.Resources))) {
		if !slices.ContainsFunc(slots, func(s slot) bool { return s.share.Component == component && !leaves[s.node] }) {
			return refuseResize(job, "would have no node for component %d; name the nodes to keep with NodeList", component)
		}
	}
	return nil
}

// shrink releases nodes of a running attempt. As in Slurm, the steps there end, except the other tasks of one with --no-kill.
func (m *Machine) shrink(a *apiv1.Attempt, leaving []uint32) {
	message := fmt.Sprintf("%s released %s from the job", m.cmd.Principal.Name, m.foldNames(leaving))
	leaves := setOf(leaving)
	m.implyNoKill(a)
	for _, step := range slices.Collect(m.s.LiveSteps(a.JobId, a.Number)) {
		survives := step.Spec.NoKill && step.State == apiv1.StepState_STEP_STATE_RUNNING
		if !survives && slices.ContainsFunc(step.Unreported, func(n uint32) bool { return leaves[n] }) {
			m.orderStepEnd(step, apiv1.StepState_STEP_STATE_CANCELLED, message)
		}
	}
	m.dropNodes(a, leaving, &apiv1.NodeChange{Cause: causeReleased, Message: message})
}

// implyNoKill gives the job of an srun that option, because its one step has to go on without some nodes.
func (m *Machine) implyNoKill(a *apiv1.Attempt) {
	job := m.s.Job(a.JobId)
	if job.Spec.Kind != apiv1.JobKind_JOB_KIND_RUN || job.Spec.NoKill || m.s.Level() < level.ShrinkingSteps {
		return
	}
	m.changeSpec(job, func(spec *apiv1.JobSpec, _ *apiv1.JobStatus) { spec.NoKill = true })
	for _, step := range slices.Collect(m.s.LiveSteps(a.JobId, a.Number)) {
		next := state.CopyStep(step)
		next.Spec, next.Revision = proto.CloneOf(step.Spec), m.rev
		next.Spec.NoKill = true
		m.s.PutStep(next)
	}
}

// resizeElastic stores the range, and gives notice if the attempt is too large. The leader sees to growth.
func (m *Machine) resizeElastic(job *apiv1.Job, a *apiv1.Attempt, r *apiv1.JobResize, leaving []uint32) *apiv1.ErrorDetail {
	request := resizedRequest(job.Spec.Resources, r)
	m.changeSpec(job, func(s *apiv1.JobSpec, _ *apiv1.JobStatus) { s.Resources = request })
	if len(leaving) > 0 {
		m.notice(a, &apiv1.Notice{
			Cause: causeResize, Time: m.now(), LeadS: m.s.Settings().GetPreemptGraceS(), Leaving: leaving,
			Sentence: fmt.Sprintf("%s resized job %d from %d nodes to %d", m.cmd.Principal.Name, job.Id, job.Status.NumNodes, request.NodesMax),
		})
	}
	return nil
}

// resizedRequest returns an elastic job's request with another range.
func resizedRequest(old *apiv1.ResourceRequest, r *apiv1.JobResize) *apiv1.ResourceRequest {
	request := cmp.Or(proto.CloneOf(old), &apiv1.ResourceRequest{})
	request.NodesMax = cmp.Or(r.GetNodes(), uint32(len(slices.Compact(slices.Sorted(slices.Values(r.GetNodeList()))))))
	request.NodesMin = cmp.Or(r.GetNodesMin(), min(request.NodesMin, request.NodesMax))
	return request
}

// checkLeavingForPreemptor refuses to take so many nodes from a victim that it could not go on.
func checkLeavingForPreemptor(job *apiv1.Job, a *apiv1.Attempt, leaving []uint32) *apiv1.ErrorDetail {
	leaves := setOf(leaving)
	staying := slices.DeleteFunc(records.NodesOf(a.Placement), func(n uint32) bool { return leaves[n] })
	if len(leaving) > 0 && (!isElastic(job) || len(staying) < int(job.Spec.Resources.GetNodesMin())) {
		return txn.Refuse("NOTICE_INVALID", txn.JobSubject(job.Id), "job %d cannot run on %d nodes", job.Id, len(staying))
	}
	return nil
}

// isResizing reports whether an attempt was given notice so that its job restarts on other nodes. That holds after a withdrawal too,
// because the program may have left.
func isResizing(a *apiv1.Attempt) bool { return isOwnRestart(a) || len(a.Notice.GetLeaving()) > 0 }

// isOwnRestart reports whether an attempt was given notice for its own sake.
func isOwnRestart(a *apiv1.Attempt) bool {
	return a.Notice.GetCause() == causeResize || a.Notice.GetCause() == apiv1.NoticeCause_NOTICE_CAUSE_REPLACEMENT
}

// canEvadeDrain reports whether an attempt has the notice of a drain, and can restart without waiting for other nodes. A shutdown
// gives too short a notice to give up the other nodes for it.
func canEvadeDrain(v *View, a *apiv1.Attempt) bool {
	canMove := len(a.Kept) > 0 || isElastic(v.Job(a.JobId)) || keepsNodesAtShutdown(v, a)
	return v.Level() >= level.Resizing && a.Notice.GetCause() == causeDrain && canMove
}
