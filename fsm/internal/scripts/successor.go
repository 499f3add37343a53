package scripts

import (
	"bytes"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

const (
	// maxLaterJobs bounds the search for a successor, which goes back from the newest job.
	maxLaterJobs = 10_000
	// SubmitLeadS allows for a script without srun, whose only step ends after its sbatch.
	SubmitLeadS = 2
)

// HasHandedOver reports whether an attempt's script has submitted a successor that waits for nothing. A restart would train
// beside that job.
func HasHandedOver(v *state.View, a *apiv1.Attempt) bool {
	isFree := func(later *apiv1.Job) bool { return len(later.Spec.Dependencies) == 0 }
	return FindSuccessorSince(v, v.Job(a.JobId), a.StartTime.GetSeconds(), isFree) != 0
}

// FindSuccessorSince returns a wanted job that a job has submitted to continue its run, from some second on; 0 if there is none.
func FindSuccessorSince(v *state.View, job *apiv1.Job, since int64, isWanted func(*apiv1.Job) bool) uint32 {
	for id := v.NextJobID() - 1; id > job.Id && v.NextJobID()-id <= maxLaterJobs; id-- {
		switch later := v.Job(id); {
		case later == nil:
		case later.Status.SubmitTime.GetSeconds() >= since:
			if mayContinue(later, job) && isWanted(later) && findCaller(v, later) == job.Id {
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

// FindEarlierSuccessor is for a new job that is not stored yet. If a restarted script has submitted it, it returns that
// script's attempt, and the successor that the same command has submitted before the restart. Otherwise both are nil.
func FindEarlierSuccessor(v *state.View, again *apiv1.Job) (*apiv1.Attempt, *apiv1.Job) {
	if v.Level() < level.Successors || len(again.Spec.Dependencies) == 0 || again.Spec.Array != "" {
		return nil, nil
	}
	caller := v.Job(findCaller(v, again))
	if caller.GetStatus().GetState() != apiv1.JobState_JOB_STATE_RUNNING || !mayContinue(again, caller) {
		return nil, nil
	}
	candidates := slices.Collect(v.Successors(caller))
	waiting, _, _ := v.WaitingFor(again.Spec.Dependencies[0].JobId, indexes.Set{})
	for _, id := range waiting {
		candidates = append(candidates, v.Job(id))
	}
	a := v.Attempt(caller.Id, caller.Status.Attempt)
	for _, earlier := range candidates {
		waitsSinceRestart := earlier.Status.State == apiv1.JobState_JOB_STATE_PENDING && earlier.Status.Attempt == 0 &&
			records.Later(a.GetStartTime(), earlier.Status.SubmitTime)
		if waitsSinceRestart && isSameSubmission(earlier, again) && findCaller(v, earlier) == caller.Id {
			return a, earlier
		}
	}
	return nil, nil
}

// isSameSubmission does not compare the scripts, because people edit theirs while a chain runs.
func isSameSubmission(a, b *apiv1.Job) bool {
	isSame := func(x, y *apiv1.Dependency) bool { return proto.Equal(x, y) }
	return a.Owner.GetUid() == b.Owner.GetUid() && a.Spec.Name == b.Spec.Name && a.Spec.WorkDir == b.Spec.WorkDir &&
		a.Spec.CommandLine == b.Spec.CommandLine && slices.EqualFunc(a.Spec.Dependencies, b.Spec.Dependencies, isSame)
}

// FindPrevious returns the attempt before one. That of a chain's job may be the last of the job that has submitted it. It may be nil.
func FindPrevious(v *state.View, a *apiv1.Attempt) *apiv1.Attempt {
	if a.Number > 1 {
		return v.Attempt(a.JobId, a.Number-1)
	}
	job := v.Job(a.JobId)
	caller := v.Job(findCaller(v, job))
	if caller == nil || caller.Id >= job.Id || !mayContinue(job, caller) {
		return nil
	}
	return v.Attempt(caller.Id, caller.Status.Attempt)
}

// findCaller returns the job in which another was submitted; 0 if there is none. It goes by the environment that sbatch
// has passed on, which has the caller's job id even with --export=NONE.
func findCaller(v *state.View, job *apiv1.Job) uint32 {
	for pair := range bytes.SplitSeq(v.Blob(job.Spec.EnvironmentBlob).GetData(), []byte{0}) {
		if text, isID := bytes.CutPrefix(pair, []byte("SLURM_JOB_ID=")); isID {
			id, _ := strconv.ParseUint(string(text), 10, 32) // Other text names no job.
			return uint32(id)
		}
	}
	return 0
}
