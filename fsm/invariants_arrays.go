package fsm

import (
	"fmt"

	"github.com/muster-hpc/muster/fsm/parts/depend"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// checkArrays checks that each element of an array belongs to one record, that only single ones have had nodes, and that nobody waits for what has
// happened, unless a stored review has yet to tell them.
func checkArrays(v *View) error {
	covered := map[uint32]indexes.Set{}
	for job := range v.Jobs(0) {
		if job.Status.ArrayJobId != 0 {
			elements := state.Elements(job)
			array := covered[job.Status.ArrayJobId]
			if twice, _ := array.Split(elements); !twice.Empty() {
				return fmt.Errorf("elements %s of array %d belong to several records, one of them is job %d", twice, job.Status.ArrayJobId, job.Id)
			}
			covered[job.Status.ArrayJobId] = array.Union(elements)
			asked, err := indexes.Read(job.Spec.Array)
			if extra := elements.Minus(asked); err != nil || !extra.Empty() || elements.Empty() {
				return fmt.Errorf("job %d stands for the elements %q of the array %q", job.Id, elements, job.Spec.Array)
			}
			if elements.Count() > 1 && job.Status.Attempt > 0 {
				return fmt.Errorf("job %d stands for %d elements and has had nodes", job.Id, elements.Count())
			}
			for _, index := range []uint32{elements.First(), elements.Last()} {
				if found := v.Element(job.Status.ArrayJobId, index); found != job {
					return fmt.Errorf("element %d of array %d is that of job %d, found is %v", index, job.Status.ArrayJobId, job.Id, found)
				}
			}
		}
		if err := checkWaiting(v, job); err != nil {
			return fmt.Errorf("job %d: %w", job.Id, err)
		}
	}
	return nil
}

func checkWaiting(v *View, job *apiv1.Job) error {
	if job.Status.Dependency == "" {
		return nil
	}
	if job.Status.State != records.JobPending && !state.Ended(job.Status.State) {
		return fmt.Errorf("it is %s and depends on %s", job.Status.State, job.Status.Dependency)
	}
	if job.Status.State != records.JobPending {
		return nil
	}
	all, _ := depend.OpenConditions(job)
	for _, c := range all {
		if now := c; !c.Never && v.DependencyReview(c.Job) == nil {
			if result, _ := depend.VerdictOn(v, job, &now); result != depend.Waiting || now != c {
				return fmt.Errorf("it waits for %s, which is known", c)
			}
		}
	}
	return nil
}
