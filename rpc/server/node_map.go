package server

import (
	"context"
	"slices"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/rpc/internal/nodeindex"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
	"github.com/muster-hpc/muster/rpc/server/internal/jobview"
)

// nodeMapService is queryv1connect.NodeMapServiceHandler.
type nodeMapService struct {
	*Server
	// Stale reads have their own snapshots, because they do not ask the leader for the silent nodes.
	current, stale nodeindex.Cache
}

// GetNodeMap returns the status and use of nodes, grouped by topology.
func (s *nodeMapService) GetNodeMap(ctx context.Context, request *queryv1.GetNodeMapRequest) (*queryv1.GetNodeMapResponse, error) {
	if err := intake.CheckCount("statuses", len(request.Statuses), len(queryv1.NodeStatus_name)); err != nil {
		return nil, err
	}
	view, err := s.core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	var job *apiv1.Job
	if request.JobId != 0 {
		job = jobview.VisibleJob(ctx, view, request.JobId)
		if job == nil {
			job = s.archived.VisibleJob(ctx, request.JobId)
		}
		if job == nil {
			return nil, jobview.JobUnknown(request.JobId)
		}
	}
	cache := &s.current
	source := nodeindex.Source{View: view, Info: s.core.ReadInfo(view), ListSilent: func() []*apiv1.SilentNode {
		// The snapshot is shared, so a caller who hangs up must not leave it incomplete.
		listed := &apiv1.ListNodesResponse{Nodes: slices.Collect(view.Nodes())}
		s.askLiveness(context.WithoutCancel(ctx), listed, false)
		return listed.Silent
	}}
	if request.Read.GetConsistency() == apiv1.ReadConsistency_READ_CONSISTENCY_STALE {
		cache = &s.stale
		source.ListSilent = func() []*apiv1.SilentNode { return nil }
	}
	snapshot := cache.Get(time.Now(), request.Read.GetAtLeast(), source)
	response, err := snapshot.Query(request, job.GetStatus().GetNodeList(), jobview.ViewerOf(ctx, view))
	if err != nil {
		return nil, intake.Malformed("nodes", "%s", err)
	}
	return response, nil
}
