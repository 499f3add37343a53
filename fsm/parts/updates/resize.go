package updates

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

func refuseResize(job *apiv1.Job, format string, args ...any) *apiv1.ErrorDetail {
	return txn.Refuse("RESIZE_INVALID", txn.JobSubject(job.Id), "job %d %s", job.Id, fmt.Sprintf(format, args...))
}

// resize shrinks a running job, or gives an elastic one another range of sizes.
func (m *Manager) resize(job *apiv1.Job, r *apiv1.JobResize) *apiv1.ErrorDetail {
	a := m.LastAttempt(job)
	if a.GetState() != records.AttemptRunning || suspension.Holds(a.Suspension) {
		return txn.Refuse("JOB_NOT_RUNNING", txn.JobSubject(job.Id), "job %d is not running; resize it when it runs", job.Id)
	}
	if len(job.Spec.Roles) > 0 {
		return refuseResize(job, "has roles; change the size of a service with muster role scale")
	}
	leaving, refusal := m.findLeavingNodes(job, a, r)
	if refusal != nil {
		return refusal
	}
	if records.IsElastic(job) {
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
	m.implyNoKill(a)
	m.Attempts.ReleaseNodes(a, leaving, fmt.Sprintf("%s released %s from the job", m.Caller().Name, m.FoldNames(leaving)))
	return nil
}

// findLeavingNodes returns the nodes that a request does not keep, in rank order.
func (m *Manager) findLeavingNodes(job *apiv1.Job, a *apiv1.Attempt, r *apiv1.JobResize) ([]uint32, *apiv1.ErrorDetail) {
	nodes := records.NodesOf(a.Placement)
	if (r.Nodes == 0) == (len(r.NodeList) == 0) {
		return nil, refuseResize(job, "must keep at least one node: give either their number or their names")
	}
	if r.Nodes != 0 {
		return nodes[min(int(r.Nodes), len(nodes)):], nil
	}
	has, stays := records.SetOf(nodes), map[uint32]bool{}
	for _, name := range r.NodeList {
		number := m.State.NodeByName(name).GetNumber()
		if !has[number] {
			return nil, refuseResize(job, "does not run on %q; name some of %s", name, job.Status.NodeList)
		}
		stays[number] = true
	}
	return slices.DeleteFunc(nodes, func(n uint32) bool { return stays[n] }), nil
}

func (m *Manager) checkShrink(job *apiv1.Job, a *apiv1.Attempt, leaving []uint32) *apiv1.ErrorDetail {
	slots, leaves := records.SlotsOf(a.Placement), records.SetOf(leaving)
	if job.Spec.Kind == apiv1.JobKind_JOB_KIND_BATCH && leaves[slots[0].Node] {
		return refuseResize(job, "runs its script on %s; keep that node", m.State.Node(slots[0].Node).Spec.Name)
	}
	if job.Spec.Kind == apiv1.JobKind_JOB_KIND_RUN && !job.Spec.NoKill && (job.Spec.AutomaticRecovery || m.State.Level() < level.ShrinkingSteps) {
		return refuseResize(job, "is one step on all its nodes, and would end with it; start such a job with --no-kill or --elastic")
	}
	if size := records.GroupSizeOf(job); size > 0 {
		staying := len(slots) - len(leaving)
		if staying%size != 0 || slots[staying].Node != leaving[0] {
			return refuseResize(job, "can release only its last groups; give a multiple of %d as NumNodes", size)
		}
	}
	for component := range uint32(len(shape.Components(job.Spec.Resources))) {
		if !slices.ContainsFunc(slots, func(s records.Slot) bool { return s.Share.Component == component && !leaves[s.Node] }) {
			return refuseResize(job, "would have no node for component %d; name the nodes to keep with NodeList", component)
		}
	}
	return nil
}

// implyNoKill gives the job of an srun that option, because its one step has to go on without some nodes.
func (m *Manager) implyNoKill(a *apiv1.Attempt) {
	job := m.State.Job(a.JobId)
	if job.Spec.Kind != apiv1.JobKind_JOB_KIND_RUN || job.Spec.NoKill || m.State.Level() < level.ShrinkingSteps {
		return
	}
	m.ChangeSpec(job, func(spec *apiv1.JobSpec, _ *apiv1.JobStatus) { spec.NoKill = true })
	for _, step := range slices.Collect(m.State.LiveSteps(a.JobId, a.Number)) {
		next := state.CopyStep(step)
		next.Spec, next.Revision = proto.CloneOf(step.Spec), m.Revision
		next.Spec.NoKill = true
		m.State.PutStep(next)
	}
}

// resizeElastic stores the range, and gives notice if the attempt is too large. The leader sees to growth.
func (m *Manager) resizeElastic(job *apiv1.Job, a *apiv1.Attempt, r *apiv1.JobResize, leaving []uint32) *apiv1.ErrorDetail {
	request := resizedRequest(job.Spec.Resources, r)
	m.ChangeSpec(job, func(s *apiv1.JobSpec, _ *apiv1.JobStatus) { s.Resources = request })
	if len(leaving) > 0 {
		m.Notices.Give(a, &apiv1.Notice{
			Cause: records.NoticeResize, Time: m.Now(), LeadS: m.State.Settings().GetPreemptGraceS(), Leaving: leaving,
			Sentence: fmt.Sprintf("%s resized job %d from %d nodes to %d", m.Caller().Name, job.Id, job.Status.NumNodes, request.NodesMax),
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
