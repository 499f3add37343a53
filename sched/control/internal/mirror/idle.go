package mirror

import (
	"slices"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/fsm/tally"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched"
)

// NewIdle returns a mirror of the cluster without its jobs: nodes are up, drained or down as in the state, but all are empty.
func NewIdle() *Mirror { return &Mirror{NodesOnly: true, isIdle: true} }

// TrialSubmission translates a new job for sched.View.Try, without its quotas.
func (m *Mirror) TrialSubmission(v *fsm.View, draft *apiv1.Job) sched.Job {
	job := Job(v, draft)
	m.setRights(v, draft, &job)
	job.Held, job.BeginAt, job.Elements = 0, 0, 0
	return job
}

// TrialRestart translates a running job for sched.View.Try, as it would wait with the given time limit if its attempt ended now.
// The view gets the job's quotas, in which the other jobs still count.
func (m *Mirror) TrialRestart(v *fsm.View, running *apiv1.Job, limitS uint32) sched.Job {
	j := &apiv1.Job{Id: running.Id, Spec: running.Spec, Owner: running.Owner, Status: state.CopyJobStatus(running.Status)}
	j.Status.TimeLimitS, j.Status.Cap = limitS, nil
	job := m.TrialSubmission(v, j)
	job.RetryAt, job.Displaced, job.Draws = 0, true, nil
	job.Request.Spares, job.Request.SparePercent = 0, 0 // No restart waits for spares.
	ownKeys, ownUse := heldBy(v, j.Id)
	for q, draw := range quotasOf(v, j, job.Partitions) {
		sum := quota.InUse(v, q.Key)
		if q.Key.Kind == tally.License { // Like nodes, licences become free when other jobs end.
			sum = tally.Use{}
		} else if slices.Contains(ownKeys, q.Key) {
			sum.Nodes = max(sum.Nodes, ownUse.Nodes) // Components of the job may share a node.
			sum = sum.Less(ownUse)
		}
		m.view.SetQuota(quotaWith(v, &q, sum))
		job.Draws = append(job.Draws, draw)
	}
	return job
}

// heldBy returns the sums in which a job's attempt counts, and for how much.
func heldBy(v *fsm.View, id uint32) ([]tally.Key, tally.Use) {
	j := v.Job(id)
	if j == nil || !tally.Holds(j) {
		return nil, tally.Use{}
	}
	return slices.Collect(v.Sums().Keys(v.Sums().SubjectOf(j))), tally.UseOf(v.Attempt(id, j.Status.Attempt))
}

// TrialKeep returns what a running job would keep if it were restarted in place.
func TrialKeep(j *apiv1.Job, a *apiv1.Attempt) *sched.Keep {
	keep := &sched.Keep{Partition: j.Status.Partition, Until: sched.Never, Elastic: j.Spec.Recovery.GetElastic() != nil}
	keep.Sizes = serviceSizes(j.Spec)
	for _, g := range a.Placement.GetGroups() {
		keep.Groups = append(keep.Groups, groupOf(g, nil))
	}
	for _, number := range shape.Nodes(a.Placement) {
		keep.Kept = append(keep.Kept, sched.NodeID(number))
	}
	return keep
}
