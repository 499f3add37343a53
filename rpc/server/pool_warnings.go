package server

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/pools"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/nodestatus"
	"github.com/muster-hpc/muster/rpc"
)

// poolWarnings names what would keep this controller, as the leader, from starting or stopping the machines of the pools.
func (s *Server) poolWarnings(ctx context.Context, configs []*apiv1.NodePool) []*apiv1.ErrorDetail {
	if len(configs) == 0 {
		return nil
	}
	var warnings []*apiv1.ErrorDetail
	if _, err := s.identity.LoadCA(ctx); err != nil {
		warnings = append(warnings, &apiv1.ErrorDetail{Subject: "pool " + configs[0].Name, Sentence: "no pool can start a node: " + rpc.Sentence(err)})
	}
	for _, config := range configs {
		programs := config.GetPrograms()
		for _, program := range []struct{ key, path string }{
			{"resume", programs.GetResume()}, {"suspend", programs.GetSuspend()}, {"resume_fail", programs.GetResumeFail()},
		} {
			if program.path == "" {
				continue
			}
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
