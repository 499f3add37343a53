package control

import (
	"time"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched"
	"github.com/muster-hpc/muster/sched/control/internal/prospect"
)

// findStrandedFor bounds the search for stranded jobs, because an operator waits for the answer. It allows for
// about 6,000 jobs on 10,000 nodes.
const findStrandedFor = 2 * time.Second

// StrandedJobs names the running jobs that could restart after a failure in the first view and not in the second, grouped by cause.
// isComplete is false if some jobs could not be checked. Followers answer too.
func (c *Control) StrandedJobs(before, after *fsm.View) (groups []*apiv1.AffectedJobs, isComplete bool) {
	until := time.Now().Add(findStrandedFor)
	hasTime := func() bool { return time.Now().Before(until) }
	c.catch("check for stranded jobs", func() {
		stranded, unchecked := prospect.FindStranded(before, after, sched.Time(now(after).UnixMilli()), hasTime)
		var found affectedGroups
		for _, job := range stranded {
			found.add(apiv1.JobEffect_JOB_EFFECT_CANNOT_RESTART, job.Cause, job.ID)
		}
		groups, isComplete = found, unchecked == 0
	})
	return groups, isComplete
}

// WarnOfMaintenance returns a warning for a new job that cannot start before announced maintenance; otherwise it is empty.
func (c *Control) WarnOfMaintenance(v *fsm.View, spec *apiv1.JobSpec, owner *apiv1.Principal) (warning string) {
	c.catch("submission check", func() { warning = c.maintenance.Advise(v, spec, owner, sched.Time(now(v).UnixMilli())) })
	return warning
}
