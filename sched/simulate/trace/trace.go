package trace

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"slices"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Unit is what a trace counts a job's size in.
type Unit string

// Units of sizes.
const (
	CPU Unit = "cpu"
	GPU Unit = "gpu"
)

// Unlimited is the time limit of a job whose user gave none, in seconds.
const Unlimited = 1<<32 - 1

// Job is a job of a trace.
type Job struct {
	// ID is its number in the trace.
	ID uint32
	// Submit is when it was submitted, after the first job.
	Submit time.Duration
	// Run is how long its work takes if nothing fails.
	Run time.Duration
	// LimitS is its time limit in seconds: what its user said, or Unlimited.
	LimitS uint32
	// Size in the workload's unit.
	Size uint32
	// User and Group are numbers: traces have no names.
	User, Group uint32
	// Queue is the partition or virtual cluster that the trace names; empty if it names none.
	Queue string
	// Wait is how long it waited on the real cluster; nil if the trace does not say.
	Wait *time.Duration
	// Spec is what it asks for; nil means Size units and nothing else. Jobs may share it: it is never changed.
	Spec *apiv1.JobSpec
}

// Workload is the jobs of a trace, by the time of their submission.
type Workload struct {
	Unit Unit
	Jobs []Job
	// Processors of the machine on which it was recorded; 0 if the trace does not say.
	Processors uint32
	// Notes are what was left out or filled in, a sentence each.
	Notes []string
}

// maxLine bounds a line of a trace: a line of sbatch with all its options is much shorter.
const maxLine = 1 << 20

// settle orders the jobs by submission, counts time from the first, and numbers those without a number.
func (w *Workload) settle() error {
	if len(w.Jobs) == 0 {
		return fmt.Errorf("the trace has no job that ran")
	}
	slices.SortStableFunc(w.Jobs, func(a, b Job) int { return cmp.Compare(a.Submit, b.Submit) })
	first := w.Jobs[0].Submit
	for i := range w.Jobs {
		w.Jobs[i].Submit -= first
	}
	return nil
}

// note adds a sentence if it is about any job.
func (w *Workload) note(count int, sentence string) {
	if count > 0 {
		w.Notes = append(w.Notes, fmt.Sprintf("%d jobs %s", count, sentence))
	}
}

// New makes a workload of jobs in any order.
func New(unit Unit, jobs []Job) (*Workload, error) {
	w := &Workload{Unit: unit, Jobs: jobs}
	return w, w.settle()
}

// Estimate replaces every time limit by the time that the job ran, times a factor; 1 is the perfect estimate.
func (w *Workload) Estimate(factor float64) {
	for i := range w.Jobs {
		w.Jobs[i].LimitS = wholeSeconds(time.Duration(float64(w.Jobs[i].Run) * factor))
	}
}

// lines calls a function with each line and its number, until it fails.
func lines(r io.Reader, take func(number int, line string) error) error {
	s := bufio.NewScanner(r)
	s.Buffer(nil, maxLine)
	for n := 1; s.Scan(); n++ {
		if err := take(n, s.Text()); err != nil {
			return fmt.Errorf("line %d: %w", n, err)
		}
	}
	return s.Err()
}
