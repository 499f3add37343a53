package trainings

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

const (
	// maxLaterJobs bounds the search for a successor, which goes back from the newest job.
	maxLaterJobs = 10_000
	// submitLeadS allows for a script without srun, whose only step ends after its sbatch.
	submitLeadS = 2
)

// FindSuccessor returns the job that an attempt's script has submitted to continue its run, after its training had failed;
// 0 if there is none. A restart would train beside that job, in the same directory. lastFailed stands in for the training
// if no step is known to be one.
func FindSuccessor(v *state.View, a *apiv1.Attempt, lastFailed *apiv1.Step) uint32 {
	job := v.Job(a.JobId)
	if v.Level() < level.Successors || !IsScript(job.Spec) || !policy.Watches(job.Spec, policy.FailedStep) {
		return 0
	}
	failed := cmp.Or(Failed(v, a), lastFailed)
	if !HasFailed(failed) {
		return 0
	}
	since := failed.EndTime.GetSeconds() - submitLeadS
	for id := v.NextJobID() - 1; id > job.Id && v.NextJobID()-id <= maxLaterJobs; id-- {
		switch later := v.Job(id); {
		case later == nil:
		case later.Status.SubmitTime.GetSeconds() >= since:
			if mayContinue(later, job) && wasSubmittedIn(v, later, job) {
				return id
			}
		case later.Status.ArrayJobId == 0: // Only an array's elements get their ids after their submission.
			return 0
		}
	}
	return 0
}

// mayContinue tells a successor from an evaluation or an upload, after which the training must still restart.
func mayContinue(later, job *apiv1.Job) bool {
	isRun := policy.Applies(later.Spec) && !later.Spec.Recovery.IsPartitionDefault
	isAlike := later.Spec.ScriptBlob == job.Spec.ScriptBlob || later.Spec.Name == job.Spec.Name
	isCancelled := later.Status.State == apiv1.JobState_JOB_STATE_CANCELLED
	return later.Owner.GetUid() == job.Owner.GetUid() && later.Status.EvaluatedJobId == 0 && !isCancelled && (isRun || isAlike)
}

// wasSubmittedIn goes by the environment that sbatch has passed on. It has the caller's job id even with --export=NONE.
func wasSubmittedIn(v *state.View, later, job *apiv1.Job) bool {
	variable := fmt.Appendf(nil, "SLURM_JOB_ID=%d", job.Id)
	for pair := range bytes.SplitSeq(v.Blob(later.Spec.EnvironmentBlob).GetData(), []byte{0}) {
		if bytes.Equal(pair, variable) {
			return true
		}
	}
	return false
}
