package dev

import (
	"context"
	"fmt"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/daemon/localcluster"
)

// change resolves a name ("leader" too) and calls f with the lock held.
func (c *Cluster) change(ctx context.Context, name string, f func(*localcluster.State, *localcluster.Process) error) error {
	if name == "leader" { // before the lock: a search for the leader may take seconds
		leader, err := c.Leader(ctx)
		if err != nil {
			return err
		}
		name = leader
	}
	unlock, err := localcluster.Lock(c.dir)
	if err != nil {
		return err
	}
	defer unlock()
	s, err := localcluster.Load(c.dir)
	if err != nil {
		return err
	}
	p, err := s.Find(name)
	if err != nil {
		return err
	}
	return f(s, p)
}

// Kill sends SIGKILL to a process and waits until it is gone. For a node everything of it dies, as in a power loss,
// and its next start is a new boot; with agentOnly just the agent. A process that does not run is an error.
func (c *Cluster) Kill(ctx context.Context, name string, agentOnly bool) (a localcluster.Action, err error) {
	err = c.change(ctx, name, func(s *localcluster.State, p *localcluster.Process) error {
		a, err = s.Kill(p, agentOnly)
		return err
	})
	return a, err
}

// Pause sends SIGSTOP to a process and waits until it stands still; for a node to its agent, and with whole to its supervisors and tasks too.
func (c *Cluster) Pause(ctx context.Context, name string, whole bool) (localcluster.Action, error) {
	return c.signal(ctx, name, whole, syscall.SIGSTOP)
}

// Resume sends SIGCONT to what Pause stopped.
func (c *Cluster) Resume(ctx context.Context, name string, whole bool) (localcluster.Action, error) {
	return c.signal(ctx, name, whole, syscall.SIGCONT)
}

func (c *Cluster) signal(ctx context.Context, name string, whole bool, signal syscall.Signal) (a localcluster.Action, err error) {
	err = c.change(ctx, name, func(s *localcluster.State, p *localcluster.Process) error {
		a, err = s.Signal(p, whole, signal)
		return err
	})
	return a, err
}

// Stop asks a process to end (SIGTERM) and waits until it has: a controller hands leadership over, an agent leaves its work
// running.
func (c *Cluster) Stop(ctx context.Context, name string) (a localcluster.Action, err error) {
	err = c.change(ctx, name, func(_ *localcluster.State, p *localcluster.Process) error {
		a, err = p.Stop()
		return err
	})
	return a, err
}

// Start starts a process that does not run, and returns when it is ready: a controller serves, an agent has joined. With bin, the
// process has the programs in that directory from now on: that is how one process after the other is upgraded.
func (c *Cluster) Start(ctx context.Context, name, bin string) (a localcluster.Action, err error) {
	err = c.change(ctx, name, func(s *localcluster.State, p *localcluster.Process) error {
		if p.IsRunning() {
			return fmt.Errorf("%s is already running (process %d)", p.Name, p.Pid)
		}
		if bin != "" {
			p.Bin = bin
		}
		a.At = time.Now()
		offset, err := s.Start(p, c.environment...)
		if err != nil {
			return err
		}
		a.Name, a.Role, a.Pid = p.Name, p.Role, p.Pid
		return s.Admit(ctx, p, offset)
	})
	return a, err
}

// Down ends everything: agents and all that belongs to jobs at once, as in a power loss, controllers in order. It may be
// called again, and for a cluster whose up failed. The data stay, except for the machines of pools: Up goes on with them.
func (c *Cluster) Down() error {
	unlock, err := localcluster.Lock(c.dir)
	if err != nil {
		return err
	}
	defer unlock()
	s, err := localcluster.Load(c.dir)
	if err != nil {
		return err
	}
	return s.StopAll()
}
