package fsm

import (
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// priorityIsFixed reports whether an operator decided a job's priority. Only operators can set a negative nice value.
func priorityIsFixed(job *apiv1.Job) bool {
	return job.Spec.Priority != 0 || job.Spec.Nice < 0 || job.Spec.SiteFactor != 0 || job.Status.NiceByOperator
}

// topSkips reports whether top neither takes a priority from a job nor changes the job's priority.
func topSkips(v *View, job *apiv1.Job) bool {
	return v.Level() >= level.TopSparesOperators && priorityIsFixed(job)
}

func refuseTop(job *apiv1.Job) *apiv1.ErrorDetail {
	return txn.Refuse("PERMISSION_DENIED", txn.JobSubject(job.Id), "an operator set the priority of job %d, and top does not change that; ask an operator", job.Id)
}

// TopNice returns the nice value that top gives a job at best: the lowest in the job's queue. Below the level from which Apply
// spares priorities that an operator set, it refuses a queue that has one. It looks at every pending job.
func TopNice(v *View, job *apiv1.Job) (int32, *apiv1.ErrorDetail) {
	nice := job.Spec.Nice
	for other := range v.ScanPendingJobs() {
		if !sameQueue(job, other) || topSkips(v, other) {
			continue
		}
		if priorityIsFixed(other) {
			return 0, txn.Refuse("PERMISSION_DENIED", txn.JobSubject(job.Id),
				"an operator set the priority of job %d in the same queue; top cannot spare it below feature level %d", other.Id, level.TopSparesOperators)
		}
		nice = min(nice, other.Spec.Nice)
	}
	return nice, nil
}
