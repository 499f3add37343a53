package control

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// defaultRepairTimeoutS is the default of RepairAction.timeout_s.
const defaultRepairTimeoutS = 600

// runRepairs runs the repair programs of the controllers, and raises the alarm about nodes that need a person. A new leader runs a
// program again whose result is not recorded. The state machine caps their number.
func (r *leaderTerm) runRepairs(ctx context.Context) error {
	type phase struct {
		node   uint32
		serial uint64
	}
	running := map[phase]context.CancelFunc{}
	for wake.Sleep(ctx, powerEvery) {
		v, wanted := r.cfg.Replica.View(), map[phase]bool{}
		for n := range v.AilingNodes() {
			if n.Repair.GetState() != apiv1.NodeRepair_STATE_ACTING || n.Repair.Action.Kind != apiv1.RepairAction_KIND_CONTROLLER_PROGRAM {
				continue
			}
			key := phase{n.Number, n.Repair.Serial}
			if wanted[key] = true; running[key] == nil {
				ctx, cancel := context.WithCancel(ctx)
				running[key] = cancel
				r.group.Go(func() error {
					r.c.catch("repairs", func() { r.runRepairProgram(ctx, n) })
					return nil
				})
			}
		}
		maps.DeleteFunc(running, func(key phase, cancel context.CancelFunc) bool {
			if !wanted[key] { // An operator may have resumed the node, which must not be switched off then.
				cancel()
			}
			return !wanted[key]
		})
		r.alarm("repair", describeUnrepaired(v))
	}
	return nil
}

func (r *leaderTerm) runRepairProgram(ctx context.Context, n *apiv1.Node) {
	action := n.Repair.Action
	limit := time.Duration(cmp.Or(action.TimeoutS, defaultRepairTimeoutS)) * time.Second
	timed, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	r.log.Info("repairing a node", "node", n.Spec.Name, "fault", n.Repair.Fault, "program", action.Command[0])
	result := &apiv1.RepairResult{Serial: n.Repair.Serial}
	err := runSiteProgram(timed, []string{"MUSTER_FAULT=" + n.Repair.Fault}, action.Command[0], append(slices.Clone(action.Command[1:]), n.Spec.Name)...)
	if err != nil && errors.Is(timed.Err(), context.DeadlineExceeded) {
		err = fmt.Errorf("%s did not finish within %v", action.Command[0], limit)
	}
	if err != nil {
		result.Failed, result.Message = true, err.Error()
	}
	for ctx.Err() == nil {
		review := &logv1.ReviewRepair{Node: n.Number, Result: result}
		if _, err := r.decide(ctx, &logv1.Command{Op: &logv1.Command_ReviewRepair{ReviewRepair: review}}); err == nil {
			return
		}
		wake.Sleep(ctx, powerFirst)
	}
}

// describeUnrepaired names the nodes whose repairs have given up; empty if there are none.
func describeUnrepaired(v *fsm.View) string {
	var names []string
	for n := range v.AilingNodes() {
		if n.Repair.GetState() == apiv1.NodeRepair_STATE_NEEDS_PERSON {
			names = append(names, n.Spec.Name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	notation.Sort(names)
	return fmt.Sprintf("the automatic repair of %s has given up: see `muster nodes show %s`, repair the nodes, and run `muster nodes repaired`",
		notation.Fold(names), names[0])
}
