package hostsetup

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/cmd/internal/daemon/hostaddress"
	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/fsm/replica"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

const (
	// waitTimeout is how long a running daemon may take to reach the cluster. It covers copying a large state.
	waitTimeout = 3 * time.Minute
	// askTimeout bounds one question, so that a daemon that exits meanwhile is noticed soon.
	askTimeout = 5 * time.Second
	// pollInterval is the pause between two questions.
	pollInterval = 100 * time.Millisecond
)

// await repeats check until it succeeds. It gives up at once if the daemon exits or the cluster refuses.
func (s *setup) await(ctx context.Context, d hostctl.Daemon, check func(context.Context) error) error {
	deadline := time.Now().Add(waitTimeout)
	for {
		asking, cancel := context.WithTimeout(ctx, askTimeout)
		obstacle := check(asking)
		cancel()
		if obstacle == nil {
			return nil
		}
		if isFinalRefusal(obstacle) {
			return obstacle
		}
		if ctx.Err() != nil {
			return fmt.Errorf("interrupted while waiting for %s (%s); repeat this command to finish", d.Program(), errdetail.Sentence(obstacle))
		}
		status, err := s.host.Status(ctx, d)
		if err != nil {
			return err
		}
		if !status.Running {
			return s.host.Explain(ctx, d, "exited")
		}
		if time.Now().After(deadline) {
			return s.host.Explain(ctx, d, fmt.Sprintf("runs, but is not ready after %v: %s. Repeat this command to wait longer",
				waitTimeout, errdetail.Sentence(obstacle)))
		}
		time.Sleep(pollInterval)
	}
}

func isFinalRefusal(err error) bool {
	code := connect.CodeOf(err)
	return code == connect.CodePermissionDenied || code == connect.CodeInvalidArgument || code == connect.CodeFailedPrecondition
}

// connect opens the cluster as a user's command does, through the agent's socket.
func (s *setup) connect(ctx context.Context) (*client.Client, error) {
	return client.Open(ctx, client.Config{Socket: filepath.Join(s.agent.Dir, "agent.sock"), Patient: true})
}

// awaitAgent returns when commands work on this host and, unless it is a login host, its node is UP.
func (s *setup) awaitAgent(ctx context.Context) (cluster *apiv1.GetClusterResponse, _ error) {
	err := s.await(ctx, hostctl.Agent, func(ctx context.Context) error {
		api, err := s.connect(ctx)
		if err != nil {
			return err
		}
		defer api.Close()
		if cluster, err = api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{}); err != nil {
			return err
		}
		if api.ClusterName() == "" {
			return errors.New("the agent has not reached a controller")
		}
		if s.agent.Login {
			return nil
		}
		return s.checkNodeIsUp(ctx, api)
	})
	return cluster, err
}

func (s *setup) checkNodeIsUp(ctx context.Context, api *client.Client) error {
	answer, err := api.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{Names: []string{s.settings.Name}})
	if err != nil {
		return err
	}
	if len(answer.Nodes) == 0 {
		return errors.New("the node has not registered")
	}
	node := answer.Nodes[0]
	switch {
	case node.State == apiv1.NodeState_NODE_STATE_UP:
		s.say("Node %s is UP at %s.", s.settings.Name, node.Spec.GetAgentAddress())
	case node.Drain: // an operator's decision, which waiting does not change
		s.say("Node %s is drained (%s); `muster nodes resume %s` puts it in service.", s.settings.Name, node.Reason, s.settings.Name)
	default:
		return fmt.Errorf("the node is not UP (%s)", node.Reason)
	}
	return nil
}

// awaitVote returns the members once this host's controller votes.
func (s *setup) awaitVote(ctx context.Context, api *client.Client) (members []*apiv1.Member, _ error) {
	err := s.await(ctx, hostctl.Controller, func(ctx context.Context) error {
		cluster, err := api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
		if err != nil {
			return err
		}
		members = cluster.Members
		obstacle := fmt.Errorf("it is not a member; check that the other controllers reach this host at %s and %s", s.controller.Listen, s.controller.Raft)
		for _, member := range members {
			if member.Name != s.settings.Name || member.Id != replica.MemberID(s.controller.Dir) { // its former self may still be listed
				continue
			}
			if member.Voter {
				s.reportVoter(member)
				return nil
			}
			obstacle = fmt.Errorf("it does not vote yet %q; check that the other controllers reach %s and %s",
				member.Troubles, member.ApiAddress, member.RaftAddress)
		}
		return obstacle
	})
	return members, err
}

func (s *setup) reportVoter(member *apiv1.Member) {
	s.say("Controller %s serves at %s.", member.Name, member.ApiAddress)
	host, _, _ := net.SplitHostPort(member.ApiAddress)
	if hostaddress.IsLoopback(host) && s.settings.Address == "" {
		s.say("Warning: other hosts cannot reach that address. To add hosts, set `advertise` in %s and agent.yaml, and run `muster host restart`.",
			s.host.ConfigPath(hostctl.Controller))
	}
}
