package ledger

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestOnlyAnUnchangedJobInheritsTheMemoryOfItsLastScan(t *testing.T) {
	for name, change := range map[string]func(*Attempt){
		"unchanged":     nil,
		"another job":   func(a *Attempt) { a.Order.Job.Id++ },
		"other options": func(a *Attempt) { a.Order.Job.Spec.Checkpoint = &apiv1.CheckpointOptions{AcceptOlder: true} },
		"another size":  func(a *Attempt) { a.Order.NodeList, a.Order.NumTasks = "n1", 8 },
	} {
		k, first := newWorld(t).keeper(), attempt(1, true, nil)
		k.Last(t.Context(), first)
		memory := k.books[first.Name].memory
		k.Forget(first.Name)
		if inherits := k.open(attempt(2, false, change)).memory == memory; inherits != (change == nil) {
			t.Errorf("%s: inherits = %v", name, inherits)
		}
	}
}
