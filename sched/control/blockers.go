package control

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/dependency"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// maxNamedBlockers keeps the answer readable when a whole sweep is held.
	maxNamedBlockers = 5
	// maxFollowedDependencies bounds the search through a pipeline.
	maxFollowedDependencies = 100_000
)

// describeBlockers names the jobs that a job waits for, also through others, and that will not go on by themselves.
// The text continues a sentence, and is empty if there is no such job.
func describeBlockers(v *fsm.View, job *apiv1.Job) string {
	blockers := findBlockers(v, job)
	if len(blockers) == 0 {
		return ""
	}
	var parts []string
	for _, other := range blockers[:min(len(blockers), maxNamedBlockers)] {
		parts = append(parts, fmt.Sprintf("job %s %s", nameWithElements(other), describeStandstill(other)))
	}
	if more := len(blockers) - len(parts); more > 0 {
		parts = append(parts, fmt.Sprintf("and %d jobs more", more))
	}
	return "; " + strings.Join(parts, ", ") + ". `muster why` explains such a job: release or cancel it, or change the dependency"
}

// findBlockers returns the nearest first.
func findBlockers(v *fsm.View, job *apiv1.Job) (blockers []*apiv1.Job) {
	isSeen := map[uint32]bool{job.Id: true}
	followed := 0
	for queue := []*apiv1.Job{job}; len(queue) > 0 && followed < maxFollowedDependencies; queue = queue[1:] {
		for _, other := range awaitedJobs(v, queue[0]) {
			followed++
			isPrivate := v.Settings().GetPrivateJobs() && other.Owner.Uid != job.Owner.Uid
			if isSeen[other.Id] || isPrivate {
				continue
			}
			isSeen[other.Id] = true
			if describeStandstill(other) != "" {
				blockers = append(blockers, other)
			} else {
				queue = append(queue, other)
			}
		}
	}
	return blockers
}

// awaitedJobs returns the unfinished jobs that a job's open conditions name.
func awaitedJobs(v *fsm.View, job *apiv1.Job) (awaited []*apiv1.Job) {
	conditions, _, _ := dependency.Parse(job.Status.Dependency) // The state machine wrote it.
	for _, c := range conditions {
		switch {
		case c.Never:
		case c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_SINGLETON:
			awaited = append(awaited, v.Predecessor(job))
		case c.One:
			awaited = append(awaited, v.Element(c.Job, c.Element))
		case v.ArrayUse(c.Job) == state.ArrayUse{}:
			awaited = append(awaited, v.Job(c.Job))
		case c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_CORRESPONDING && job.Status.ArrayJobId != 0:
			awaited = append(awaited, v.ElementRecords(c.Job, state.Elements(job), true)...)
		default:
			awaited = slices.AppendSeq(awaited, v.ArrayRecords(c.Job, true))
		}
		if c.IsOnEvaluations() && !c.Never && len(awaited) > 0 {
			for _, id := range awaited[len(awaited)-1].GetStatus().GetVerifiedCheckpoints().GetActiveJobIds() {
				awaited = append(awaited, v.Job(id))
			}
		}
	}
	return slices.DeleteFunc(awaited, func(j *apiv1.Job) bool { return j == nil || state.Ended(j.Status.State) })
}

// describeStandstill is empty for a job that goes on by itself.
func describeStandstill(job *apiv1.Job) string {
	switch s := job.Status; {
	case s.Reason == apiv1.WaitReason_WAIT_REASON_JOB_HELD_RECOVERY:
		return "is held after a failure"
	case s.Held != 0 && s.State == apiv1.JobState_JOB_STATE_PENDING:
		return "is held"
	case s.Reason == apiv1.WaitReason_WAIT_REASON_DEPENDENCY_NEVER_SATISFIED:
		return "has a dependency that can never be satisfied"
	case s.Intervention != nil:
		return "needs a person"
	}
	return ""
}

// nameWithElements names a job as squeue does.
func nameWithElements(job *apiv1.Job) string {
	if job.Status.ArrayJobId == 0 {
		return fmt.Sprint(job.Id)
	}
	elements := state.Elements(job)
	if elements.Count() == 1 {
		return fmt.Sprintf("%d_%d", job.Status.ArrayJobId, elements.First())
	}
	return fmt.Sprintf("%d_[%s]", job.Status.ArrayJobId, elements.String())
}
