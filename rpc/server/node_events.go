package server

import (
	"context"
	"slices"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/server/internal/jobview"
)

// selectNodeEvents returns the events that overlap a request's period, as the caller may see them.
func selectNodeEvents(ctx context.Context, view *fsm.View, request *apiv1.ListNodesRequest) *apiv1.NodeEvents {
	isNamed := map[string]bool{}
	for _, name := range request.Names {
		isNamed[name] = true
	}
	list := fsm.NodeEvents(view)
	list.Events = slices.DeleteFunc(list.Events, func(e *apiv1.NodeEvent) bool {
		isTooEarly := e.EndTime != nil && !e.EndTime.AsTime().After(request.EventsStartTime.AsTime())
		isTooLate := request.EventsEndTime != nil && !e.StartTime.AsTime().Before(request.EventsEndTime.AsTime())
		isOfOtherNode := len(isNamed) > 0 && !isNamed[e.Node]
		return isTooEarly || isTooLate || isOfOtherNode
	})
	viewer := jobview.ViewerOf(ctx, view)
	for _, e := range list.Events {
		e.Message = viewer.Text(e.Message)
	}
	return list
}
