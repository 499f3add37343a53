package fsm

import (
	"fmt"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestDependenciesOnAnArrayFollowTheLastRunOfEachElement(t *testing.T) {
	for name, test := range map[string]struct {
		// Element 0 fails and is requeued while element 2 is pending.
		secondRunOfElement0, element1 uint32
		hasArrayFailed                bool
	}{
		"the only failure is repaired": {},
		"the element fails again":      {secondRunOfElement0: 1, hasArrayFailed: true},
		"another failure remains":      {element1: 1, hasArrayFailed: true},
	} {
		t.Run(name, func(t *testing.T) {
			r := twoNodes(t)
			spec := arraySpec("0-2", 0)
			spec.Requeue = true
			array := r.submit(alice, spec)
			onSuccess := r.submit(alice, after(t, fmt.Sprintf("afterok:%d", array)))
			onFailure := r.submit(alice, after(t, fmt.Sprintf("afternotok:%d", array)))
			r.runElement(array, 0, 1)
			r.runElement(array, 1, test.element1)
			if got, want := r.status(onFailure).Dependency, fmt.Sprintf("afternotok:%d(unfulfilled)", array); got != want {
				t.Errorf("while an element is pending the dependency is %q, want %q", got, want)
			}

			r.must(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{
				Elements: []*apiv1.ArrayElements{{JobId: array, Indexes: "0"}},
				Change:   &apiv1.UpdateJobRequest_Requeue{Requeue: true},
			}})
			r.runElement(array, 0, test.secondRunOfElement0)
			r.runElement(array, 2, 0)
			r.check()

			released, blocked := onSuccess, onFailure
			if test.hasArrayFailed {
				released, blocked = onFailure, onSuccess
			}
			if got := r.status(released).Dependency; got != "" {
				t.Errorf("job %d still waits for %s", released, got)
			}
			if got := r.status(blocked).Reason; got != reasonNever {
				t.Errorf("job %d has the reason %s, want %s", blocked, got, reasonNever)
			}
		})
	}
}
