package control

import (
	"time"

	"github.com/muster-hpc/muster/fsm"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// beginResolving begins the loop that has Apply go on with the dependencies that earlier entries had no budget for. It has one
// command in flight at most, so other commands wait for one of them at most.
func beginResolving() step {
	return func(v *fsm.View, _ time.Time) []*logv1.Command {
		if v.FirstDependencyReview() == nil {
			return nil
		}
		return []*logv1.Command{{Op: &logv1.Command_ResolveDependencies{ResolveDependencies: &logv1.ResolveDependencies{}}}}
	}
}
