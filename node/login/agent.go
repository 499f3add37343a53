package login

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/gofrs/flock"

	"github.com/muster-hpc/muster/node/internal/agentdir"
	"github.com/muster-hpc/muster/node/internal/membership"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// refreshInterval is how often a login host asks for the current controllers. Replacing a majority of them takes longer.
const refreshInterval = 3 * time.Second

// Config is the input of an Agent.
type Config struct {
	// Dir is the agent's directory, absolute; made if need be.
	Dir string
	// Name is the host's name.
	Name string
	// Addresses are API addresses of controllers. They are tried beside the remembered ones at the start, and when no member answers.
	Addresses []string
	// GetCluster asks any of the controllers that ControllersChanged named last.
	GetCluster func(context.Context, *apiv1.GetClusterRequest) (*apiv1.GetClusterResponse, error)
	// ControllersChanged gets the API addresses whenever they may have changed; it must not block.
	ControllersChanged func(addresses []string)
	// Connected is called once, after the first answer of a controller.
	Connected func()
	Log       *slog.Logger
}

// Agent is the agent of a login host. Its methods are safe for concurrent use.
type Agent struct {
	cfg     Config
	lock    *flock.Flock
	members *membership.Membership
}

// Open takes possession of the directory. The error wraps agentdir.ErrInUse if another agent has it.
func Open(cfg Config) (*Agent, error) {
	if err := agentdir.Make(cfg.Dir); err != nil {
		return nil, err
	}
	lock, err := agentdir.Lock(cfg.Dir)
	if err != nil {
		return nil, err
	}
	members, err := membership.Load(membership.Config{
		Dir: cfg.Dir, Node: cfg.Name, Addresses: cfg.Addresses, Changed: cfg.ControllersChanged, Log: cfg.Log,
	})
	if err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	cfg.ControllersChanged(members.Controllers())
	return &Agent{cfg: cfg, lock: lock, members: members}, nil
}

// Run follows the cluster's members and its time until ctx ends.
func (a *Agent) Run(ctx context.Context) {
	connected := sync.OnceFunc(a.cfg.Connected)
	failing := false
	for {
		err := a.refreshMembers(ctx)
		switch {
		case ctx.Err() != nil:
			return
		case err == nil:
			connected()
		case !failing:
			a.cfg.Log.Warn("cannot get the list of controllers; commands use the last known one", "err", err)
		}
		if failing = err != nil; failing {
			a.members.AddConfigured()
		}
		if !wake.Sleep(ctx, refreshInterval) {
			return
		}
	}
}

// refreshMembers reads through the leader: a controller that was removed or cut off would list old members.
func (a *Agent) refreshMembers(ctx context.Context) error {
	sent := time.Now()
	cluster, err := a.cfg.GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil {
		return err
	}
	// A login host is not told of restores, so it takes every new incarnation for one.
	revision := cluster.GetInfo().GetRevision()
	if err := a.members.CheckIncarnation(revision.GetIncarnation()); err != nil {
		return err
	}
	if at := cluster.GetControllerTime(); at != nil {
		clustertime.Observe(at.AsTime(), time.Since(sent), cluster.GetInfo().GetStateTime().AsTime())
	}
	a.members.Apply(membership.Response{
		ClusterName: cluster.GetConfiguration().GetClusterName(), Members: cluster.GetMembers(),
		Position: &logv1.Position{Revision: revision, RestoredIncarnation: revision.GetIncarnation()},
	})
	a.members.Save()
	return nil
}

// Cluster returns the cluster's name and the controllers' API addresses.
func (a *Agent) Cluster() (name string, controllers []string) {
	return a.members.Record().GetName(), a.members.Controllers()
}

// RestoredIncarnation returns the lowest incarnation of a controller that commands may use.
func (a *Agent) RestoredIncarnation() uint64 { return a.members.Record().GetRestoredIncarnation() }

// Close releases the directory.
func (a *Agent) Close() error { return a.lock.Close() }
