package resumecheck

import "fmt"

// DescribeUnused is the warning for a job that has started from nothing beside a checkpoint of a step.
func DescribeUnused(step uint64) string {
	held := "one" // A name such as last.pt has no step.
	if step > 0 {
		held = fmt.Sprint("step ", step)
	}
	return fmt.Sprintf("the job was given no checkpoint to resume from, although its --checkpoint-dir holds %s; "+
		"to continue an earlier job's run, submit with --from-job=JOB or --checkpoint-accept=older", held)
}
