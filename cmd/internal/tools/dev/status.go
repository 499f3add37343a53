package dev

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/daemon/localcluster"
	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmlinks"
	"github.com/muster-hpc/muster/ops/host/procstat"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// Status is what `muster dev status --json` prints.
type Status struct {
	// Leader is the name of the leading controller; empty if none leads.
	Leader string `json:"leader"`
	// Term is the highest Raft term that a controller knows; 0 if none answers.
	Term uint64 `json:"term"`
	// Cluster is the cluster's name.
	Cluster string `json:"cluster"`
	// Dir is the cluster's directory.
	Dir string `json:"dir"`
	// Processes are all processes, controllers first.
	Processes []ProcessStatus `json:"processes"`
}

// ProcessStatus is one process in Status.
type ProcessStatus struct {
	Name string `json:"name"`
	Role string `json:"role"` // "controller", "node" or "login"
	Pid  int    `json:"pid"`  // 0 if it does not run
	// Alive: the process is there (also while it is stopped).
	Alive bool `json:"alive"`
	// Address is that of its API.
	Address string `json:"address"`
	// Paused: it is stopped by SIGSTOP.
	Paused bool `json:"paused"`
	// Raft is a controller's Raft address.
	Raft string `json:"raft,omitempty"`
	// Metrics is the address of its plain metrics listener, if it has one.
	Metrics string `json:"metrics,omitempty"`
	// Answers: a controller answered within a second.
	Answers bool `json:"answers,omitempty"`
	// Voter: a controller that votes, by its own word.
	Voter bool `json:"voter,omitempty"`
	// Revision is the Raft index of the state with which a controller answered.
	Index uint64 `json:"index,omitempty"`
	// Nodes are the names of the nodes that an agent process carries.
	Nodes []string `json:"nodes,omitempty"`
	// Sockets are the local sockets of those nodes.
	Sockets []string `json:"sockets,omitempty"`
	// BootID is the declared boot id.
	BootID string `json:"boot_id,omitempty"`
	// Pool is the pool whose provider started the agent.
	Pool string `json:"pool,omitempty"`
	// Log is the file with the process's output.
	Log string `json:"log"`
}

// Status looks at all processes and asks all controllers.
func (c *Cluster) Status(ctx context.Context) (*Status, error) {
	s, err := localcluster.Load(c.dir)
	if err != nil {
		return nil, err
	}
	status := &Status{Cluster: s.Cluster, Dir: c.dir}
	for _, p := range s.Processes {
		one := ProcessStatus{Name: p.Name, Role: p.Role, Address: p.Listen, Raft: p.Raft, Metrics: p.Metrics, Log: s.LogPath(p)}
		if p.IsRunning() {
			one.Pid, one.Alive = p.Pid, true
			now, err := procstat.Read(p.Pid)
			one.Paused = err == nil && now.State == 'T'
		}
		for _, n := range p.Nodes {
			one.Nodes = append(one.Nodes, n.Name)
			one.Sockets = append(one.Sockets, s.Socket(n.Name))
		}
		if p.Machine != nil {
			one.Pool = p.Machine.Pool
		}
		if p.Login {
			one.Role, one.Sockets = localcluster.RoleLogin, []string{s.Socket(p.Name)}
		} else if p.Role == localcluster.RoleNode {
			one.BootID = p.BootID()
		}
		status.Processes = append(status.Processes, one)
	}
	return status, c.askControllers(ctx, status)
}

// askControllers fills in what the controllers say. One that does not answer is no error: it may be dead or stopped.
func (c *Cluster) askControllers(ctx context.Context, status *Status) error {
	answers := make([]*apiv1.GetClusterResponse, len(status.Processes))
	var group sync.WaitGroup
	var failure error
	for i, p := range status.Processes {
		if p.Role != localcluster.RoleController || !p.Alive || p.Paused {
			continue
		}
		api, err := c.ask(p.Address)
		if err != nil {
			failure = errors.Join(failure, err)
			continue
		}
		group.Go(func() {
			defer api.Close()
			answers[i] = stale(ctx, api)
		})
	}
	group.Wait()
	for i, answer := range answers {
		if answer == nil {
			continue
		}
		p := &status.Processes[i]
		p.Answers, p.Index = true, answer.Info.GetRevision().GetIndex()
		for _, m := range answer.Members {
			if m.Name == p.Name {
				p.Voter = m.Voter
			}
			if m.Leader && answer.Term >= status.Term {
				status.Leader, status.Term = m.Name, answer.Term
			}
		}
		if answer.Term > status.Term { // it knows of a newer term, whose leader it does not know
			status.Leader, status.Term = "", answer.Term
		}
	}
	for _, p := range status.Processes {
		if p.Name == status.Leader && (!p.Alive || p.Paused) {
			status.Leader = "" // the others have not noticed yet
		}
	}
	return failure
}

// stale returns what one controller knows by itself, nil if it does not say within askTimeout.
func stale(ctx context.Context, api *client.Client) *apiv1.GetClusterResponse {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	answer, err := api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{
		Read: &apiv1.ReadOptions{Consistency: apiv1.ReadConsistency_READ_CONSISTENCY_STALE},
	})
	if err != nil {
		return nil
	}
	return answer
}

// leaderWait bounds the search for a leader: an election takes a second or two.
const leaderWait = 15 * time.Second

// Leader returns the name of the leading controller; it waits through an election.
func (c *Cluster) Leader(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()
	for {
		status, err := c.Status(ctx)
		if err != nil {
			return "", err
		}
		if status.Leader != "" {
			return status.Leader, nil
		}
		if !wake.Sleep(ctx, askInterval) {
			var dead []string
			for _, p := range status.Processes {
				if p.Role == localcluster.RoleController && !p.Answers {
					dead = append(dead, p.Name)
				}
			}
			return "", fmt.Errorf("there is no leader; no response from %s: start the stopped controllers with `muster dev start --dir %s NAME`",
				strings.Join(dead, ", "), c.dir)
		}
	}
}

// Variable is one variable of the environment for users of the cluster.
type Variable struct{ Name, Value string }

// Env returns the variables with which commands find this cluster as users of the given node; an empty name means the
// first whose agent runs. PATH is to be put before the present one.
func (c *Cluster) Env(nodeName string) ([]Variable, error) {
	s, err := localcluster.Load(c.dir)
	if err != nil {
		return nil, err
	}
	if nodeName == "" {
		nodeName = firstAnswering(s)
	}
	p, err := s.Find(nodeName)
	if err != nil {
		return nil, err
	}
	if p.Role != localcluster.RoleNode {
		return nil, fmt.Errorf("%s is a controller: name a node, because node agents authenticate users", nodeName)
	}
	return []Variable{
		{"PATH", cmp.Or(slurmlinks.Find(s.Bin), filepath.Join(s.Bin, "slurm")) + ":" + s.Bin},
		{"MUSTER_DEV_DIR", c.dir},
		{"MUSTER_CONTROLLERS", strings.Join(s.ControllerAddresses(), ",")},
		{"MUSTER_AGENT_SOCKET", s.Socket(nodeName)},
	}, nil
}

// Dir is the cluster's directory.
func (c *Cluster) Dir() string { return c.dir }

// Log returns the path of a process's log.
func (c *Cluster) Log(name string) (string, error) {
	s, p, err := c.load(name)
	if err != nil {
		return "", err
	}
	return s.LogPath(p), nil
}

// JobProcesses returns the processes of a job of this cluster, those of other users excepted.
func (c *Cluster) JobProcesses(job uint32) ([]localcluster.JobProcess, error) {
	s, err := localcluster.Load(c.dir)
	if err != nil {
		return nil, err
	}
	return s.JobProcesses(job)
}

// firstAnswering names the first node whose agent accepts a connection, or the first node if none does.
func firstAnswering(s *localcluster.State) string {
	for _, p := range s.Agents() {
		if conn, err := net.Dial("unix", s.Socket(p.Name)); err == nil {
			conn.Close()
			return p.Name
		}
	}
	return s.Agents()[0].Name
}
