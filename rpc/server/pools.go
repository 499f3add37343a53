package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/parts/power"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/nodestatus"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
	"github.com/muster-hpc/muster/rpc/server/internal/jobview"
)

// poolService is apiv1connect.PoolServiceHandler.
type poolService struct{ *Server }

// ListPools returns the pools with their defaults filled in.
func (s poolService) ListPools(ctx context.Context, request *apiv1.ListPoolsRequest) (*apiv1.ListPoolsResponse, error) {
	view, err := s.core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	viewer := jobview.ViewerOf(ctx, view)
	response := &apiv1.ListPoolsResponse{Info: s.core.ReadInfo(view)}
	for _, pool := range pools.All(view) {
		summary := &apiv1.PoolSummary{
			Pool: pool.Config, Status: viewer.PoolStatus(pool.Status), BackingOff: pool.IsBackingOff(clustertime.Now()),
			Up: uint32(pool.Counts.Up), Starting: uint32(pool.Counts.Starting), Stopping: uint32(pool.Counts.Stopping), Down: uint32(pool.Counts.Down),
		}
		for node := range pool.Nodes() {
			if !pools.IsOff(node) && len(node.Owners) > 0 {
				summary.Busy++
			}
		}
		response.Pools = append(response.Pools, summary)
	}
	drained := pools.DrainedMachines(view)
	for _, name := range slices.Sorted(maps.Keys(drained)) {
		shown := proto.CloneOf(drained[name])
		shown.Message = viewer.Text(shown.Message)
		response.DrainedMachines = append(response.DrainedMachines, shown)
	}
	return response, nil
}

// PowerNodes requests or releases nodes for an operator.
func (s poolService) PowerNodes(ctx context.Context, request *apiv1.PowerNodesRequest) (*apiv1.PowerNodesResponse, error) {
	if err := intake.CheckCount("node names", len(request.Names), intake.MaxNames); err != nil {
		return nil, err
	}
	if len(request.Names) == 0 {
		return nil, intake.Malformed("names", "the request names no node")
	}
	change, err := newPowerChange(request)
	if err != nil {
		return nil, err
	}
	command, err := intake.Accept(ctx, request.RequestId, request)
	if err != nil {
		return nil, err
	}
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return nil, err
	}
	if change.GetResumeMachines() == nil {
		if change.Nodes, err = selectPoolNodes(view, request); err != nil {
			return nil, err
		}
		if len(change.Nodes) == 0 {
			return &apiv1.PowerNodesResponse{Revision: s.core.ReadInfo(view).Revision}, nil
		}
	}
	command.Op = &logv1.Command_ChangePower{ChangePower: change}
	result, err := s.core.Commit(ctx, command, false)
	if err != nil {
		return nil, err
	}
	return &apiv1.PowerNodesResponse{Refusals: result.Refusals, Revision: result.Revision}, nil
}

func newPowerChange(request *apiv1.PowerNodesRequest) (*logv1.ChangePower, error) {
	const cause = apiv1.PowerCause_POWER_CAUSE_OPERATOR
	switch action := request.Action; action {
	case apiv1.PowerAction_POWER_ACTION_RESUME_MACHINES:
		resume := &logv1.ResumeMachines{Names: request.Names}
		return &logv1.ChangePower{Step: &logv1.ChangePower_ResumeMachines{ResumeMachines: resume}}, nil
	case apiv1.PowerAction_POWER_ACTION_UP:
		return &logv1.ChangePower{Step: &logv1.ChangePower_Request{Request: &logv1.RequestPower{Cause: cause}}}, nil
	case apiv1.PowerAction_POWER_ACTION_DOWN, apiv1.PowerAction_POWER_ACTION_DOWN_WHEN_IDLE:
		release := &logv1.ReleasePower{Cause: cause, WhenIdle: action == apiv1.PowerAction_POWER_ACTION_DOWN_WHEN_IDLE}
		return &logv1.ChangePower{Step: &logv1.ChangePower_Release{Release: release}}, nil
	}
	return nil, intake.Malformed("action", "the request does not say whether to power the nodes up or down")
}

// selectPoolNodes returns the numbers of the named nodes, without those that are already where the action would take them. After
// a restore, a node that is powered down may still have a machine.
func selectPoolNodes(view *fsm.View, request *apiv1.PowerNodesRequest) ([]uint32, error) {
	wantsUp := request.Action == apiv1.PowerAction_POWER_ACTION_UP
	var numbers []uint32
	seen := map[string]bool{}
	for _, name := range request.Names {
		node := view.NodeByName(name)
		if node == nil {
			return nil, rpc.Refuse(connect.CodeNotFound, "NODE_UNKNOWN", "node "+name,
				fmt.Sprintf("there is no node %s in this cluster; `muster nodes` lists them", name))
		}
		if node.Power == nil {
			return nil, rpc.Refuse(connect.CodeFailedPrecondition, "NODE_NOT_IN_POOL", "node "+name,
				fmt.Sprintf("node %s belongs to no pool, so Muster cannot power it; add it to node_pools with `muster apply`", name))
		}
		isUp := node.Power.State == pools.Up || node.Power.State == pools.Starting
		if !wantsUp && power.AwaitsMachineReport(view, node) {
			return nil, rpc.Refuse(connect.CodeFailedPrecondition, "RESTORE_OPEN", "node "+name,
				fmt.Sprintf("node %s is not released before every node has reported after the restore or is fenced; see `muster cluster status`", name))
		}
		mayHaveMachine := isUp || power.MayHaveLostMachine(view, node)
		needsChange := (wantsUp && !isUp) || (!wantsUp && mayHaveMachine)
		if needsChange && !seen[name] {
			numbers = append(numbers, node.Number)
		}
		seen[name] = true
	}
	return numbers, nil
}

// isPoolNodeStopping reports whether the machine of a pool's node is being handed back.
func (s *Server) isPoolNodeStopping(name string) bool {
	return s.replica.View().NodeByName(name).GetPower().GetState() == pools.Stopping
}

// ChangePowerInTerm commits a step that the provider loop of the leader of the term has decided. A refusal is an error.
func (s *Server) ChangePowerInTerm(ctx context.Context, term uint64, change *logv1.ChangePower) error {
	result, err := s.core.ApplyInTerm(ctx, term, &logv1.Command{Op: &logv1.Command_ChangePower{ChangePower: change}})
	if err == nil && len(result.Refusals) > 0 {
		return rpc.FromDetail(result.Refusals[0])
	}
	return err
}

// poolWarnings names what would keep this controller, as the leader, from starting or stopping the machines of the pools.
func (s *Server) poolWarnings(ctx context.Context, configs []*apiv1.NodePool) []*apiv1.ErrorDetail {
	if len(configs) == 0 {
		return nil
	}
	var warnings []*apiv1.ErrorDetail
	if _, err := s.identity.LoadCA(ctx); err != nil {
		warnings = append(warnings, &apiv1.ErrorDetail{Subject: "pool " + configs[0].Name, Sentence: "no pool can start a node: " + errdetail.Sentence(err)})
	}
	isChecked := map[string]bool{"": true} // Pools share their programs, and one warning is enough for each.
	for _, config := range configs {
		programs := config.GetPrograms()
		for _, program := range []struct{ key, path string }{
			{"resume", programs.GetResume()}, {"suspend", programs.GetSuspend()}, {"resume_fail", programs.GetResumeFail()},
		} {
			if isChecked[program.path] {
				continue
			}
			isChecked[program.path] = true
			if _, err := exec.LookPath(program.path); err != nil {
				warnings = append(warnings, &apiv1.ErrorDetail{Subject: "pool " + config.Name, Sentence: fmt.Sprintf(
					"controller %s cannot execute %s, the %s program of pool %s (%v); correct the path, or install it on every controller",
					s.self.GetName(), program.path, program.key, config.Name, rootCause(err))})
			}
		}
	}
	return warnings[:min(len(warnings), maxConfigurationWarnings)]
}

// explainPoolInUse changes the remedy of a refusal if the pool's provider has not stopped a released machine: releasing the node again
// cannot help. Other refusals are returned as they are.
func explainPoolInUse(view *fsm.View, refusal *apiv1.ErrorDetail) *apiv1.ErrorDetail {
	if refusal.Reason != "POOL_IN_USE" {
		return refusal
	}
	pool := strings.TrimPrefix(refusal.Subject, "pool ")
	culprit := "its provider"
	if programs := pools.Configured(view, pool).GetPrograms(); programs != nil {
		culprit = "the suspend program " + programs.Suspend
	}
	for node := range view.PoolNodes(pool) {
		if nodestatus.AwaitsStop(node) {
			return &apiv1.ErrorDetail{Reason: refusal.Reason, Subject: refusal.Subject, Sentence: fmt.Sprintf(
				"pool %s may still have machines: %s has not succeeded in stopping node %s. If it fails, as `muster pools` shows, "+
					"it must be corrected first, with the pool still in the file; then wait until the nodes are powered down", pool, culprit, node.Spec.Name)}
		}
	}
	return refusal
}

// rootCause returns the innermost of wrapped errors.
func rootCause(err error) error {
	for errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	return err
}
