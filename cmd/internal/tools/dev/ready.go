package dev

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/daemon/localcluster"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	// askInterval is the time between two questions while the cluster gets ready.
	askInterval = 40 * time.Millisecond
	// askTimeout bounds one question to one controller, which may be stopped.
	askTimeout = time.Second
)

// startAll starts what does not run, and waits until all controllers vote and all nodes are up.
func (c *Cluster) startAll(ctx context.Context, s *localcluster.State) error {
	if err := s.NoteMachineBoot(); err != nil {
		return err
	}
	if err := c.startStopped(ctx, s, s.Controllers()); err != nil {
		return err
	}
	c.progress("waiting until all controllers are voters")
	if err := c.awaitVoters(ctx, s); err != nil {
		return err
	}
	c.progress("agents")
	if err := c.startStopped(ctx, s, s.FixedAgents()); err != nil {
		return err
	}
	return c.awaitNodes(ctx, s)
}

// startStopped starts the processes that do not run, and waits until they are ready. New controllers start one by one, because the
// first makes the cluster and the others ask it to let them in; later all at once, because they need each other for a majority.
func (c *Cluster) startStopped(ctx context.Context, s *localcluster.State, processes []*localcluster.Process) error {
	offsets := map[*localcluster.Process]int64{}
	for _, p := range processes {
		if p.IsRunning() {
			continue
		}
		isController := p.Role == localcluster.RoleController
		if isController {
			c.progress("controller " + p.Name)
		}
		offset, err := s.Start(p, c.environment...)
		if err != nil {
			return err
		}
		if p.Admitted || !isController {
			offsets[p] = offset
		} else if err := s.Admit(ctx, p, offset); err != nil {
			return err
		}
	}
	for _, p := range processes {
		if offset, started := offsets[p]; started {
			if err := s.Admit(ctx, p, offset); err != nil {
				return err
			}
		}
	}
	return nil
}

// toolIdentity returns the certificate of `muster dev` itself. After a rotation of the CA the stored one is refused, but the
// controllers then hold the key to issue another.
func (c *Cluster) toolIdentity() (*pki.Identity, error) {
	if ca, err := pki.LoadCA(filepath.Join(c.dir, "c1", "tls")); err == nil {
		return ca.Issue(toolName, rpc.RoleController)
	}
	return pki.Load(filepath.Join(c.dir, toolName, "tls"))
}

// ask makes a client for the given controllers with the rights of a member.
func (c *Cluster) ask(addresses ...string) (*client.Client, error) {
	identity, err := c.toolIdentity()
	if err != nil {
		return nil, err
	}
	return client.OpenDirect(client.Direct{
		Controllers: addresses, TLS: identity.ClientTLS(rpc.RoleController, ""), NodeTLS: identity.ClientTLS(rpc.RoleNode, ""),
		Timeout: localcluster.ReadyTimeout,
	}), nil
}

// awaitVoters promotes learners until every controller votes and one leads.
func (c *Cluster) awaitVoters(ctx context.Context, s *localcluster.State) error {
	ctx, cancel := context.WithTimeout(ctx, localcluster.ReadyTimeout)
	defer cancel()
	api, err := c.ask(s.ControllerAddresses()...)
	if err != nil {
		return err
	}
	defer api.Close()
	var names []string
	for _, p := range s.Controllers() {
		names = append(names, p.Name)
	}
	var last error
	for {
		done, err := promoteLearners(ctx, api, names)
		if done {
			return nil
		}
		last = cmp.Or(err, last)
		if !wake.Sleep(ctx, askInterval) {
			return fmt.Errorf("not all controllers became voters within %v: %w", localcluster.ReadyTimeout, errors.Join(context.Cause(ctx), last))
		}
	}
}

// promoteLearners lets every learner vote, and reports whether all the named controllers do and one leads. A member has no
// name until it has announced itself.
func promoteLearners(ctx context.Context, api *client.Client, names []string) (done bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*askTimeout)
	defer cancel()
	answer, err := api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil {
		return false, fmt.Errorf("list the members: %w", err)
	}
	votes, leads := map[string]bool{}, false
	for _, m := range answer.Members {
		leads = leads || m.Leader
		if m.Voter {
			votes[m.Name] = true
			continue
		}
		_, err := api.Cluster().ChangeMember(ctx, &apiv1.ChangeMemberRequest{Change: &apiv1.ChangeMemberRequest_Promote{Promote: m.Id}})
		if err != nil {
			return false, fmt.Errorf("promote %s: %w", m.Name, err)
		}
	}
	for _, name := range names {
		if !votes[name] {
			return false, fmt.Errorf("%s is not a voter yet", name)
		}
	}
	return leads, nil
}

// awaitNodes waits until every node is up.
func (c *Cluster) awaitNodes(ctx context.Context, s *localcluster.State) error {
	ctx, cancel := context.WithTimeout(ctx, localcluster.ReadyTimeout)
	defer cancel()
	api, err := c.ask(s.ControllerAddresses()...)
	if err != nil {
		return err
	}
	defer api.Close()
	want := map[string]bool{}
	for _, p := range s.FixedAgents() {
		for _, n := range p.Nodes {
			want[n.Name] = true
		}
	}
	for {
		answer, err := api.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{})
		up := 0
		if err == nil {
			for _, n := range answer.Nodes {
				if want[n.Spec.GetName()] && n.State == apiv1.NodeState_NODE_STATE_UP {
					up++
				}
			}
			if up == len(want) {
				return nil
			}
		}
		if !wake.Sleep(ctx, askInterval) {
			return fmt.Errorf("%d of %d nodes are up: %w (see %s)", up, len(want), errors.Join(context.Cause(ctx), err), filepath.Join(c.dir, "logs"))
		}
	}
}
