package control

import (
	"cmp"
	"slices"
	"sync"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/quota"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched"
)

// reach is a planner's view of the nodes alone, for submissions. It is made when the first one needs it.
type reach struct {
	sync.Mutex
	mirror
}

// CheckFit says why the planner could never place a job that fsm.ValidateSpec takes; nil if it could, or nodes have yet to join. Any controller answers.
func (c *Control) CheckFit(v *fsm.View, spec *apiv1.JobSpec, owner *apiv1.Principal) *apiv1.ErrorDetail {
	if plain(spec) && !quota.Enforced(v) || v.NodeCount() == 0 {
		return nil
	}
	draft := fsm.Draft(v, spec, owner)
	if draft == nil {
		return nil
	}
	job := waitingJob(v, draft)
	bounds := map[string][]sched.Quota{} // of one job, by partition
	for q, draw := range quotasOf(v, draft, job.Partitions) {
		if _, bounded := q.Each(); bounded {
			name := cmp.Or(draw.Partition, job.Partitions[0])
			bounds[name] = append(bounds[name], quotaOf(v, &q))
		}
	}
	if plain(spec) && len(bounds) == 0 {
		return nil
	}
	if slices.ContainsFunc(job.Partitions, func(name string) bool { return v.PartitionNodes(name).Len() < v.PartitionSize(name) }) {
		return nil
	}
	job.Windows, job.Windowed = fsm.WantedReservations(spec), spec.Reservation != ""
	c.reach.Lock()
	defer c.reach.Unlock()
	if c.reach.nodesOnly = true; fsm.CompareRevisions(v.Revision(), c.reach.at) > 0 {
		c.reach.follow(v)
	}
	switch why := c.reach.view.Impossible(job, bounds); why.Code {
	case sched.None:
		return nil
	case sched.BadConstraints:
		return &apiv1.ErrorDetail{Reason: "RESOURCES_IMPOSSIBLE", Subject: "partition " + job.Partitions[0], Sentence: why.Sentence}
	default:
		return &apiv1.ErrorDetail{Reason: "LIMIT_EXCEEDED", Subject: "limits", Sentence: why.Sentence}
	}
}

// plain tells whether the sizes of nodes alone decide about a job, which the state machine has compared.
func plain(spec *apiv1.JobSpec) bool {
	r := spec.Resources
	return r.GetGpusTotal() == 0 && r.GetSegment() == 0 && !r.GetContiguous() && r.GetConstraint() == "" && len(r.GetComponents())+len(r.GetNodeList()) == 0 &&
		!r.GetOneThreadPerCore() && spec.Reservation == "" && spec.Recovery.GetSpares() == 0 && spec.Recovery.GetSparePercent() == 0
}
