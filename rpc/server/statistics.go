package server

import (
	"context"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/callcount"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
)

// loadSource is a Control that keeps the nodes' samples.
type loadSource interface {
	NodeLoads() []*apiv1.NodeLoad
}

// ownNodeLoads returns the samples that this controller has; none unless it leads.
func (s *Server) ownNodeLoads() []*apiv1.NodeLoad {
	if source, ok := s.control.(loadSource); ok {
		return source.NodeLoads()
	}
	return nil
}

// askLiveness adds what only the leader knows about the listed nodes that are up; nothing if it cannot be asked.
func (s *Server) askLiveness(ctx context.Context, response *apiv1.ListNodesResponse, withLoads bool) {
	status := &peerv1.StatusResponse{}
	leader, service := s.peers.FindLeader(ctx)
	switch {
	case leader.IsSelf:
		status.Silent = slices.Clone(s.control.Silent())
		if withLoads {
			status.Loads = s.ownNodeLoads()
		}
	case service != nil:
		ctx, cancel := context.WithTimeout(ctx, core.StatusTimeout)
		defer cancel()
		var err error
		if status, err = service.Status(ctx, &peerv1.StatusRequest{SilentNodes: true, NodeLoads: withLoads}); err != nil {
			s.log.Debug("could not get the unresponsive nodes from the leader", "error", err)
			return
		}
	}
	if len(status.Silent)+len(status.Loads) == 0 {
		return
	}
	up := make(map[uint32]bool, len(response.Nodes))
	for _, node := range response.Nodes {
		up[node.Number] = node.State == apiv1.NodeState_NODE_STATE_UP
	}
	response.Silent = slices.DeleteFunc(status.Silent, func(n *apiv1.SilentNode) bool { return !up[n.Node] })
	response.Loads = slices.DeleteFunc(status.Loads, func(n *apiv1.NodeLoad) bool { return !up[n.Node] })
}

// countCalls is an interceptor that counts the calls of users.
func (s *Server) countCalls(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		caller := rpc.PrincipalOf(ctx)
		if caller.Kind != apiv1.PrincipalKind_PRINCIPAL_KIND_USER {
			return next(ctx, spec, stream)
		}
		began := time.Now()
		s.calls.Begin()
		defer func() {
			var took time.Duration
			if spec.StreamType == connect.StreamTypeUnary {
				took = time.Since(began)
			}
			s.calls.End(spec.Procedure, caller, took)
		}()
		return next(ctx, spec, stream)
	}
}

// gatherCalls adds up the counters of the controllers that answer. With private jobs, a user sees no other user's line.
func (s *Server) gatherCalls(ctx context.Context, view *fsm.View, members []*apiv1.Member) *apiv1.CallStatistics {
	asking, cancel := context.WithTimeout(ctx, core.StatusTimeout)
	defer cancel()
	all := make([]*apiv1.CallStatistics, len(members))
	var group sync.WaitGroup
	for i, member := range members {
		switch {
		case member.Id == s.replica.ID():
			all[i] = s.calls.Statistics()
		case member.ApiAddress != "" && member.AppliedIndex != 0: // it has just answered askMembers
			group.Go(func() {
				status, err := s.peers.At(member.ApiAddress).Status(asking, &peerv1.StatusRequest{Calls: true})
				if err != nil {
					s.log.Debug("could not get a controller's counters of calls", "controller", member.Name, "error", err)
				}
				all[i] = status.GetCalls()
			})
		}
	}
	group.Wait()
	sum := callcount.Sum(all...)
	if caller := rpc.PrincipalOf(ctx); !access.SeesAllJobs(view, caller) {
		sum.Users = slices.DeleteFunc(sum.Users, func(user *apiv1.CallCount) bool { return user.Id != caller.Uid })
	}
	return sum
}
