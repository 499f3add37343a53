package server

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

// nodeAdminService is apiv1connect.NodeAdminServiceHandler.
type nodeAdminService struct{ *Server }

// RemoveNodes retires nodes, and says what still names them.
func (s nodeAdminService) RemoveNodes(ctx context.Context, request *apiv1.RemoveNodesRequest) (*apiv1.RemoveNodesResponse, error) {
	inner := intake.WithoutRequestID(request)
	before := s.core.Replica.View()
	result, err := s.administer(ctx, request, false, &logv1.AdministerNodes{Request: &logv1.AdministerNodes_Remove{Remove: inner}})
	if err != nil {
		return nil, err
	}
	response := &apiv1.RemoveNodesResponse{Refusals: result.Refusals, Revision: result.Revision}
	if view, err := s.core.ViewAt(ctx, result.Revision); err == nil { // The nodes are removed even if this controller lags.
		response.References = findReferences(view, request.Names)
	}
	response.Warnings = s.warnOfStrandedAt(ctx, before, result.Revision)
	return response, nil
}

// RebootNodes has nodes rebooted once they are idle.
func (s nodeAdminService) RebootNodes(ctx context.Context, request *apiv1.RebootNodesRequest) (*apiv1.RebootNodesResponse, error) {
	view := s.core.Replica.View()
	mayBeOwn := len(request.Names) == 1 && !request.All
	if untrusted := access.CheckOperatorHost(view, rpc.PrincipalOf(ctx)); untrusted != nil && !mayBeOwn {
		return nil, rpc.FromDetail(untrusted)
	}
	inner := intake.WithoutRequestID(request)
	result, err := s.administer(ctx, request, request.All, &logv1.AdministerNodes{Request: &logv1.AdministerNodes_Reboot{Reboot: inner}})
	if err != nil {
		return nil, err
	}
	return &apiv1.RebootNodesResponse{Refusals: result.Refusals, Revision: result.Revision}, nil
}

// CancelReboot withdraws reboots that have not been issued.
func (s nodeAdminService) CancelReboot(ctx context.Context, request *apiv1.CancelRebootRequest) (*apiv1.CancelRebootResponse, error) {
	op := &logv1.AdministerNodes{Request: &logv1.AdministerNodes_CancelReboot{CancelReboot: intake.WithoutRequestID(request)}}
	result, err := s.administer(ctx, request, request.All, op)
	if err != nil {
		return nil, err
	}
	return &apiv1.CancelRebootResponse{Refusals: result.Refusals, Revision: result.Revision}, nil
}

// AcceptHardware ends the drain of nodes that came back with less hardware.
func (s nodeAdminService) AcceptHardware(ctx context.Context, request *apiv1.AcceptHardwareRequest) (*apiv1.AcceptHardwareResponse, error) {
	op := &logv1.AdministerNodes{Request: &logv1.AdministerNodes_AcceptHardware{AcceptHardware: intake.WithoutRequestID(request)}}
	result, err := s.administer(ctx, request, false, op)
	if err != nil {
		return nil, err
	}
	return &apiv1.AcceptHardwareResponse{Refusals: result.Refusals, Revision: result.Revision}, nil
}

// RecordRepair is apiv1connect.RepairServiceHandler.
func (s nodeAdminService) RecordRepair(ctx context.Context, request *apiv1.RecordRepairRequest) (*apiv1.RecordRepairResponse, error) {
	op := &logv1.AdministerNodes{Request: &logv1.AdministerNodes_RecordRepair{RecordRepair: intake.WithoutRequestID(request)}}
	result, err := s.administer(ctx, request, false, op)
	if err != nil {
		return nil, err
	}
	return &apiv1.RecordRepairResponse{Refusals: result.Refusals, Revision: result.Revision}, nil
}

// nodeRequest is what the requests of NodeAdminService have in common.
type nodeRequest interface {
	proto.Message
	GetRequestId() string
	GetNames() []string
}

func (s nodeAdminService) administer(ctx context.Context, request nodeRequest, all bool, op *logv1.AdministerNodes) (*logv1.Result, error) {
	if err := intake.CheckCount("node names", len(request.GetNames()), intake.MaxNames); err != nil {
		return nil, err
	}
	if len(request.GetNames()) == 0 && !all {
		return nil, intake.Malformed("names", "the request names no node")
	}
	command, err := intake.Accept(ctx, request.GetRequestId(), request)
	if err != nil {
		return nil, err
	}
	command.Op = &logv1.Command_AdministerNodes{AdministerNodes: op}
	return s.core.Commit(ctx, command, false)
}

// findReferences returns the partitions, switches and reservations that name those of the nodes that are removed.
func findReferences(view *fsm.View, names []string) []*apiv1.NodeReference {
	removed := map[string]bool{}
	for _, name := range names {
		removed[name] = view.RemovedNode(name) != nil
	}
	var references []*apiv1.NodeReference
	add := func(kind, name, hostList string) {
		listed, _ := notation.Expand(hostList) // Apply has validated every stored list.
		listed = slices.DeleteFunc(listed, func(node string) bool { return !removed[node] })
		if len(listed) > 0 {
			references = append(references, &apiv1.NodeReference{Kind: kind, Name: name, Nodes: notation.Fold(listed)})
		}
	}
	for _, p := range view.Configuration().GetPartitions() {
		add("partition", p.Name, p.Nodes)
	}
	for _, w := range view.Settings().GetSwitches() {
		add("switch", w.Name, w.Nodes)
	}
	for entry := range view.Entries(state.EntryReservation) {
		add("reservation", entry.GetReservation().Name, entry.GetReservation().NodeList)
	}
	return references
}
