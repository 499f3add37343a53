package mirror

import (
	"iter"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/priority"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/tally"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched"
)

const (
	// weighEvery is how often some waiting jobs get their present priority, and weighWithin the time within which each has its turn.
	weighEvery, weighWithin = time.Second, time.Minute
	// weighLeast is how many have their turn at a time, at least.
	weighLeast = 1000
	// sharesFor is how long the shares of accounts are reused. Usage changes with every job, but a user's rank seldom does.
	sharesFor = 30 * time.Second
)

// quotas are the limits that waiting jobs draw on, for the planner.
type quotas struct {
	// known has them by name, with the number of jobs that draw on each.
	known map[string]*drawnOn
}

type drawnOn struct {
	quota.Quota
	jobs int
}

// openTo leaves a job those of its several partitions that it may use. One was enough for it to be taken.
func openTo(v *fsm.View, j *apiv1.Job, job *sched.Job) {
	open := slices.DeleteFunc(slices.Clone(job.Partitions), func(name string) bool { return admission.Barred(v, j, name) != nil })
	if len(open) > 0 {
		job.Partitions = open
	} else {
		job.Barred = admission.Barred(v, j, job.Partitions[0]).Sentence
	}
}

// quotasOf yields what a job counts against in some partitions, each of which may have a quality of service of its own.
func quotasOf(v *fsm.View, j *apiv1.Job, partitions []string) iter.Seq2[quota.Quota, sched.Draw] {
	return func(yield func(quota.Quota, sched.Draw) bool) {
		for i, name := range partitions {
			if slices.Contains(partitions[:i], name) { // Named twice, it counts once.
				continue
			}
			for _, q := range quota.Of(v, v.Sums().SubjectIn(j, name)) {
				draw := sched.Draw{Quota: q.Name}
				if len(partitions) > 1 {
					draw.Partition = name
				}
				if !yield(q, draw) {
					return
				}
			}
		}
		for _, l := range j.Spec.Resources.GetLicenses() {
			q, found := quota.Licence(v, l.Name)
			if !found { // It was removed, and has no units. Apply would refuse every placement.
				q = quota.Quota{Name: "licence " + l.Name, Key: tally.Key{Kind: tally.License, Name: l.Name}}
			}
			if !yield(q, sched.Draw{Quota: q.Name, Units: uint64(l.Count)}) {
				return
			}
		}
	}
}

// addDraws finds out what a waiting job draws on.
func (m *Mirror) addDraws(v *fsm.View, j *apiv1.Job, job *sched.Job) {
	for q, draw := range quotasOf(v, j, job.Partitions) {
		job.Draws = append(job.Draws, draw)
		if m.quotas.known == nil {
			m.quotas.known = map[string]*drawnOn{}
		}
		known := m.quotas.known[q.Name]
		if known == nil {
			known = &drawnOn{}
			m.quotas.known[q.Name] = known
		}
		known.Quota, known.jobs = q, known.jobs+1
	}
	m.removeDraws(job.ID) // after counting, so that what is drawn on again stays
}

// drawn writes into the claim of a job's attempt what it counts for.
func drawn(v *fsm.View, j *apiv1.Job, a *apiv1.Attempt, c *sched.Claim) {
	if !tally.Holds(j) {
		return
	}
	for _, draw := range quotasOf(v, j, []string{j.Status.Partition}) {
		c.Draws = append(c.Draws, draw)
	}
	if c.Draws != nil {
		c.Use = useOf(tally.UseOf(a))
		c.Use.GPUSeconds, c.Use.CPUSeconds = 0, 0 // They change with each charge, and no end gives them back.
	}
}

// removeDraws takes back the draws that a job has in the planner's view. It comes before the job is replaced or removed there.
func (m *Mirror) removeDraws(id sched.JobID) {
	for _, d := range m.view.Draws(id) {
		known := m.quotas.known[d.Quota]
		if known == nil { // The quota of an array is not counted here.
			continue
		}
		if known.jobs > 1 {
			known.jobs--
			continue
		}
		delete(m.quotas.known, d.Quota)
		m.view.RemoveQuota(d.Quota)
	}
}

// followQuotaUse tells the planner how much of each quota is in use.
func (m *Mirror) followQuotaUse(v *fsm.View) {
	for _, q := range m.quotas.known {
		m.view.SetQuota(quotaWith(v, &q.Quota, quota.InUse(v, q.Key)))
	}
}

// quotaWith translates a quota of which the given sum is in use.
func quotaWith(v *fsm.View, q *quota.Quota, sum tally.Use) sched.Quota {
	limits := perJobLimits(q)
	limits.CountsNodesOnce = true
	limits.Most, limits.Used, limits.Exhausted = useOf(q.Most()), useOf(q.Used(sum)), q.Exhausted(sum)
	return limits
}

func perJobLimits(q *quota.Quota) sched.Quota {
	each, boundsEach := q.Each()
	eachNode, boundsEachNode := q.EachNode()
	return sched.Quota{
		Name: q.Name, Code: codeOf[q.Reason()], Each: useOf(each), BoundsEach: boundsEach, EachNode: useOf(eachNode), BoundsEachNode: boundsEachNode,
	}
}

// limitKinds leaves out licences, which have a reason of their own.
var limitKinds = map[tally.Kind]apiv1.Obstacle_Kind{
	tally.Account: apiv1.Obstacle_KIND_TOTAL_LIMIT, tally.Qos: apiv1.Obstacle_KIND_TOTAL_LIMIT,
	tally.Member: apiv1.Obstacle_KIND_USER_LIMIT, tally.QosUser: apiv1.Obstacle_KIND_USER_LIMIT,
	tally.QosAccount: apiv1.Obstacle_KIND_ACCOUNT_LIMIT,
}

// Obstacle returns the codes to store with a reason; nil if it has none.
func (m *Mirror) Obstacle(d *sched.Decisions, why sched.Reason) *apiv1.Obstacle {
	facts := d.Obstacle(why)
	limit := m.quotas.known[facts.Quota]
	resource := apiv1.Obstacle_RESOURCE_JOBS + apiv1.Obstacle_Resource(facts.Measure) // The enum has the order of sched.Use.
	switch {
	case facts.IsReservation:
		return &apiv1.Obstacle{Kind: apiv1.Obstacle_KIND_RESERVATION}
	case limit == nil || limit.Key.Kind == tally.License:
		return nil
	case facts.IsPerJob:
		return &apiv1.Obstacle{Kind: apiv1.Obstacle_KIND_JOB_LIMIT, Resource: resource}
	}
	return &apiv1.Obstacle{Kind: limitKinds[limit.Key.Kind], Resource: resource}
}

func useOf(u tally.Use) sched.Use {
	return sched.Use{
		Jobs: u.Jobs, Nodes: u.Nodes, CPUs: u.CPUs, GPUs: u.GPUs, MemoryMB: u.MemoryMB, Units: u.Units, GPUSeconds: u.GPUSeconds, CPUSeconds: u.CPUSeconds,
	}
}

// weights are the memory of the order of jobs, where more decides about it than their submission.
type weights struct {
	scale  *priority.Scale
	shares *priority.Shares
	// shared is when the shares were made; weighed when some jobs had their turn last; after is the last of them.
	shared, weighed time.Time
	after           *apiv1.Job
}

// followScale brings the scale up to a view.
func (m *Mirror) followScale(v *fsm.View) {
	at := v.StateTime()
	if !priority.Weighed(v.Settings()) {
		m.weights = weights{}
		return
	}
	w := &m.weights
	if w.shares == nil || at.Sub(w.shared) >= sharesFor {
		w.shares, w.shared = priority.SharesAt(v, at.Unix()), at
	}
	w.scale = priority.ScaleAt(v, w.shares, at.Unix())
}

// Reweigh gives the next waiting jobs their present priority, and returns how long it need not be called; 0 if jobs have no weights.
func (m *Mirror) Reweigh(v *fsm.View, now time.Time) time.Duration {
	w := &m.weights
	if w.scale == nil {
		return 0
	}
	if wait := weighEvery - now.Sub(w.weighed); wait > 0 {
		return wait
	}
	w.weighed = now
	turns := max(weighLeast, v.JobCounts()[apiv1.JobState_JOB_STATE_PENDING]/int(weighWithin/weighEvery)+1)
	for j := range v.PendingJobsAfter(w.after) {
		if turns == 0 {
			return weighEvery
		}
		turns--
		m.followJobRecord(v, j.Id, j)
		w.after = j
	}
	w.after = nil
	return weighEvery
}

// ReweighAll is Reweigh for a caller in virtual time, which does not come back every second. If the view has changed, it gives all
// pending jobs their present priority at once, as often as Reweigh would have been round them.
func (m *Mirror) ReweighAll(v *fsm.View, now time.Time) {
	w := &m.weights
	if w.scale == nil || !m.view.Dirty() || now.Sub(w.weighed) < weighWithin {
		return
	}
	w.weighed = now
	for j := range v.PendingJobsAfter(nil) {
		m.followJob(v, j.Id)
	}
}

// JobLimits returns the account, user and QOS limits on the size of one job in a partition.
func JobLimits(v *fsm.View, job *apiv1.Job, partition string) []sched.Quota {
	if !quota.Enforced(v) {
		return nil
	}
	var limits []sched.Quota
	for _, q := range quota.Of(v, v.Sums().SubjectIn(job, partition)) {
		if each := perJobLimits(&q); each.BoundsEach || each.BoundsEachNode {
			limits = append(limits, each)
		}
	}
	return limits
}
