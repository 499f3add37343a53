package checkpoint

import (
	"slices"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// resumesOf returns what each job resumes from after all have scanned the files. Each file was saved at the second of its step.
func resumesOf(files string, jobs []Writer) []string {
	var resumes []string
	for i := range jobs {
		self := &jobs[i]
		others := slices.Delete(slices.Clone(jobs), i, i+1)
		self.scan(files, others...)
		for _, c := range self.Ledger {
			c.Format = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCH_SAVE
		}
		ranBeside := func(c *apiv1.Checkpoint) bool {
			return slices.ContainsFunc(others, func(o Writer) bool { return o.Job.Id == c.OtherJobId && self.RanBeside(o) })
		}
		for j, excluded := range ExcludedBeside(self.Job, self.Ledger, ranBeside) {
			self.Ledger[j].Excluded = excluded
		}
		best := Candidates(self.Ledger, nil)
		resumes = append(resumes, namesOf(best[:min(1, len(best))]))
	}
	return resumes
}

func TestOnlyJobsThatRunOneAfterAnotherShareASeries(t *testing.T) {
	const indexed, stepped = "ckpt_10.pt@10 ckpt_20.pt@20", "step10.pt@10 step20.pt@20"
	for _, c := range []struct {
		name, array, files string
		// The first job starts at second 5, and the second job at 15.
		firstHasEnded bool
		want          []string
	}{
		{name: "elements, by index", array: "10,20", files: indexed, want: []string{"ckpt_10.pt", ""}},
		{name: "a throttle that was raised", array: "10,20%1", files: indexed, want: []string{"ckpt_10.pt", ""}},
		{name: "elements, the same steps", array: "10,20", files: stepped, want: []string{"step10.pt", ""}},
		{name: "elements that had to wait", array: "10,20", files: "ckpt_10.pt@10", firstHasEnded: true, want: []string{"ckpt_10.pt", ""}},
		{name: "a chain of elements", array: "10,20%1", files: "ckpt_10.pt@10", firstHasEnded: true, want: []string{"ckpt_10.pt", "ckpt_10.pt"}},
		{name: "jobs, by seed", files: indexed, want: []string{"ckpt_10.pt", ""}},
		{name: "a trainer and an evaluator", files: stepped, want: []string{"step20.pt", ""}},
		{name: "a chain of jobs", files: "ckpt_10.pt@10", firstHasEnded: true, want: []string{"ckpt_10.pt", "ckpt_10.pt"}},
	} {
		jobs := []Writer{elementOf(c.array, 10, 5, false), elementOf(c.array, 20, 15, false)}
		if c.array == "" {
			jobs[0].Job.Status, jobs[1].Job.Status = nil, nil
		}
		if c.firstHasEnded {
			jobs[0].Attempts[0].State, jobs[0].Attempts[0].EndTime = apiv1.AttemptState_ATTEMPT_STATE_ENDED, second(15)
		}
		if got := resumesOf(c.files, jobs); !slices.Equal(got, c.want) {
			t.Errorf("%s: the jobs resume from %q, want %q", c.name, got, c.want)
		}
	}
}

// An attempt's end time is that of the order to stop, so a save on SIGTERM is later.
func TestASaveAfterTheOrderToStopIsNotTakenForASiblings(t *testing.T) {
	const files = "a/step10@10 b/step11@11 b/step21@21"
	for _, array := range []string{"1-2", ""} {
		for _, isSelfStopped := range []bool{false, true} {
			self, sibling := elementOf(array, 1, 5, false), elementOf(array, 2, 5, false)
			if array == "" {
				self.Job.Status, sibling.Job.Status = nil, nil
			}
			if isSelfStopped {
				self.Attempts[0].State, self.Attempts[0].EndTime = apiv1.AttemptState_ATTEMPT_STATE_ENDING, second(20)
			}
			sibling.Attempts[0].State, sibling.Attempts[0].EndTime = apiv1.AttemptState_ATTEMPT_STATE_ENDING, second(20)
			sibling.scan(files, self)
			sibling.Attempts[0].State = apiv1.AttemptState_ATTEMPT_STATE_ENDED

			self.scan(files, sibling)

			if resume, _ := self.outcome(); resume != "" {
				t.Errorf("array %q, stopped too: %t: the job resumes from %s", array, isSelfStopped, resume)
			}
		}
	}
}
