package dev

import (
	"cmp"
	"context"
	"fmt"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/daemon/localcluster"
)

// load returns the cluster's state and a process of it.
func (c *Cluster) load(name string) (*localcluster.State, *localcluster.Process, error) {
	s, err := localcluster.Load(c.dir)
	if err != nil {
		return nil, nil, err
	}
	p, err := s.Find(name)
	return s, p, err
}

// change resolves a name ("leader" too) and calls f with the lock held.
func (c *Cluster) change(ctx context.Context, name string,
	f func(*localcluster.State, *localcluster.Process) (localcluster.Action, error)) (none localcluster.Action, err error) {
	if name == "leader" { // before the lock: a search for the leader may take seconds
		if name, err = c.Leader(ctx); err != nil {
			return none, err
		}
	}
	unlock, err := localcluster.Lock(c.dir)
	if err != nil {
		return none, err
	}
	defer unlock()
	s, p, err := c.load(name)
	if err != nil {
		return none, err
	}
	return f(s, p)
}

// Kill sends SIGKILL to a process and waits until it is gone. For a node everything of it dies, as in a power loss,
// and its next start is a new boot; with agentOnly just the agent. A process that does not run is an error.
func (c *Cluster) Kill(ctx context.Context, name string, agentOnly bool) (localcluster.Action, error) {
	return c.change(ctx, name, func(s *localcluster.State, p *localcluster.Process) (localcluster.Action, error) {
		return s.Kill(p, agentOnly)
	})
}

// Pause sends SIGSTOP to a process and waits until it stands still; for a node to its agent, and with whole to its supervisors and tasks too.
func (c *Cluster) Pause(ctx context.Context, name string, whole bool) (localcluster.Action, error) {
	return c.signal(ctx, name, whole, syscall.SIGSTOP)
}

// Resume sends SIGCONT to what Pause stopped.
func (c *Cluster) Resume(ctx context.Context, name string, whole bool) (localcluster.Action, error) {
	return c.signal(ctx, name, whole, syscall.SIGCONT)
}

func (c *Cluster) signal(ctx context.Context, name string, whole bool, signal syscall.Signal) (localcluster.Action, error) {
	return c.change(ctx, name, func(s *localcluster.State, p *localcluster.Process) (localcluster.Action, error) {
		return s.Signal(p, whole, signal)
	})
}

// Stop asks a process to end (SIGTERM) and waits until it has: a controller hands leadership over, an agent leaves its work
// running.
func (c *Cluster) Stop(ctx context.Context, name string) (localcluster.Action, error) {
	return c.change(ctx, name, func(_ *localcluster.State, p *localcluster.Process) (localcluster.Action, error) { return p.Stop() })
}

// Start starts a process that does not run, and returns when it is ready: a controller serves, an agent has joined. With bin, the
// process has the programs in that directory from now on: that is how one process after the other is upgraded.
func (c *Cluster) Start(ctx context.Context, name, bin string) (localcluster.Action, error) {
	return c.change(ctx, name, func(s *localcluster.State, p *localcluster.Process) (a localcluster.Action, _ error) {
		if p.IsRunning() {
			return a, fmt.Errorf("%s is already running (process %d)", p.Name, p.Pid)
		}
		p.Bin = cmp.Or(bin, p.Bin)
		return c.startProcess(ctx, s, p)
	})
}

func (c *Cluster) startProcess(ctx context.Context, s *localcluster.State, p *localcluster.Process) (a localcluster.Action, _ error) {
	a.At = time.Now()
	offset, err := s.Start(p, c.environment...)
	if err != nil {
		return a, err
	}
	a.Name, a.Role, a.Pid = p.Name, p.Role, p.Pid
	return a, s.Admit(ctx, p, offset)
}

// Reboot is Kill and Start under one lock. It refuses a process that does not run, so a node's reboot program that
// coincides with Down starts nothing.
func (c *Cluster) Reboot(ctx context.Context, name string) (localcluster.Action, error) {
	return c.change(ctx, name, func(s *localcluster.State, p *localcluster.Process) (a localcluster.Action, _ error) {
		if !p.IsRunning() {
			return a, fmt.Errorf("%s is not running: start it with `muster dev start %s`", p.Name, p.Name)
		}
		if _, err := s.Kill(p, false); err != nil {
			return a, err
		}
		return c.startProcess(ctx, s, p)
	})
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
