package rpc

import (
	"fmt"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

var effectTexts = map[apiv1.JobEffect]string{
	apiv1.JobEffect_JOB_EFFECT_CANNOT_START:     "pending, cannot start",
	apiv1.JobEffect_JOB_EFFECT_FEWER_PARTITIONS: "pending, left with fewer partitions",
	apiv1.JobEffect_JOB_EFFECT_ADMITTED_EARLIER: "pending, outside the new rules but still able to start",
	apiv1.JobEffect_JOB_EFFECT_OUTSIDE_RULES:    "running, outside the new rules but not stopped",
	apiv1.JobEffect_JOB_EFFECT_PREEMPTIBLE:      "running, MAY BE PREEMPTED",
	apiv1.JobEffect_JOB_EFFECT_CANNOT_RESTART:   "running, MAY NOT RESTART after a failure",
}

// DescribeAffected writes one line about jobs that an operator's change affects.
func DescribeAffected(jobs *apiv1.AffectedJobs) string {
	ids := make([]int, len(jobs.JobIds))
	for i, id := range jobs.JobIds {
		ids[i] = int(id)
	}
	subject := "jobs " + notation.FoldIndexes(ids)
	if jobs.Count == 1 {
		subject = "job " + notation.FoldIndexes(ids)
	}
	if more := int(jobs.Count) - len(ids); len(ids) == 0 {
		subject = fmt.Sprintf("%d of other users' jobs", more)
	} else if more > 0 {
		subject += fmt.Sprintf(" and %d more", more)
	}
	return fmt.Sprintf("%s (%s): %s", subject, effectTexts[jobs.Effect], jobs.Message)
}
