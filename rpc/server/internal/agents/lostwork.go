package agents

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc/server/internal/desired"
)

// ordersEndingLostWork returns the orders for an agent that knows no positions, and so does not itself end the work that a rollback
// has lost: that work is ordered to end, and new work is left out until it is gone. It returns nil if the agent has no such work.
// The Sync that reports the last of it reaped still lists it, and is answered with the complete orders.
func (h *hold) ordersEndingLostWork(view *fsm.View) []*nodev1.DesiredAttempt {
	isEarlier := func(a *nodev1.ActualAttempt) bool { return a.Fence.GetIncarnation() < view.Incarnation() }
	if h.request.Position != nil || view.Incarnation() <= 1 || fsm.OpenRestore(view) != nil || !slices.ContainsFunc(h.request.Actual, isEarlier) {
		return nil
	}
	orders := desired.Attempts(view, h.request.Node, h.service.gangs)
	var ends []*nodev1.DesiredAttempt
	stillRuns := false
	for _, actual := range h.request.Actual {
		if !isEarlier(actual) || slices.ContainsFunc(orders, func(o *nodev1.DesiredAttempt) bool { return isOrderFor(o, actual) }) {
			continue
		}
		stillRuns = stillRuns || actual.State != nodev1.WorkState_WORK_STATE_ENDED
		ends = append(ends, &nodev1.DesiredAttempt{
			Job: &apiv1.Job{Id: actual.JobId}, Fence: actual.Fence, Want: nodev1.WorkState_WORK_STATE_ENDED,
			KillGraceS: view.Settings().GetKillGraceS(), EndSentence: "The controllers' state was rolled back and has no record of this job.",
		})
	}
	if len(ends) == 0 {
		return nil
	}
	if stillRuns {
		orders = slices.DeleteFunc(orders, func(o *nodev1.DesiredAttempt) bool {
			return !slices.ContainsFunc(h.request.Actual, func(a *nodev1.ActualAttempt) bool { return isOrderFor(o, a) })
		})
	}
	return append(orders, ends...)
}

func isOrderFor(order *nodev1.DesiredAttempt, actual *nodev1.ActualAttempt) bool {
	return order.Job.GetId() == actual.JobId && proto.Equal(order.Fence, actual.Fence)
}
