package control

import (
	"slices"
	"sync"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// reach is a planner's view of the nodes alone, for submissions. It is made when the first one needs it.
type reach struct {
	sync.Mutex
	mirror
}

// CheckFit says why the planner could never place a job that fsm.ValidateSpec takes; nil if it could, or nodes have yet to join. Any controller answers.
func (c *Control) CheckFit(v *fsm.View, spec *apiv1.JobSpec) *apiv1.ErrorDetail {
	if plain(spec) || v.NodeCount() == 0 {
		return nil
	}
	draft := fsm.Draft(v, spec, nil)
	if draft == nil {
		return nil
	}
	job := waitingJob(v, draft)
	if slices.ContainsFunc(job.Partitions, func(name string) bool { return v.PartitionNodes(name).Len() < v.PartitionSize(name) }) {
		return nil
	}
	job.Windows, job.Windowed = fsm.WantedReservations(spec), spec.Reservation != ""
	c.reach.Lock()
	defer c.reach.Unlock()
	if c.reach.nodesOnly = true; fsm.CompareRevisions(v.Revision(), c.reach.at) > 0 {
		c.reach.follow(v)
	}
	if sentence := c.reach.view.Impossible(job); sentence != "" {
		return &apiv1.ErrorDetail{Reason: "RESOURCES_IMPOSSIBLE", Subject: "partition " + job.Partitions[0], Sentence: sentence}
	}
	return nil
}

// plain tells whether the sizes of nodes alone decide about a job, which the state machine has compared.
func plain(spec *apiv1.JobSpec) bool {
	r := spec.Resources
	return r.GetGpusTotal() == 0 && r.GetSegment() == 0 && !r.GetContiguous() && r.GetConstraint() == "" && len(r.GetComponents())+len(r.GetNodeList()) == 0 &&
		!r.GetOneThreadPerCore() && spec.Reservation == "" && spec.Recovery.GetSpares() == 0 && spec.Recovery.GetSparePercent() == 0
}
