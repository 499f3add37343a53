package upgrade

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/proto/nodestatus"
	"github.com/muster-hpc/muster/proto/outage"
)

// Daemon is the kind of program that a step restarts.
type Daemon string

// The daemons, as the site's command gets them in MUSTER_UPGRADE_DAEMON.
const (
	DaemonController Daemon = "controller"
	DaemonAgent      Daemon = "agent"
)

// Member is a controller or a node's agent.
type Member struct {
	Name string `json:"name"`
	// Host is the host part of its advertised address.
	Host    string `json:"host"`
	Version string `json:"version"`
	// Trouble says why it cannot be relied on now; empty if it is healthy.
	Trouble string `json:"trouble,omitempty"`
}

// Controller is a member of the Raft group.
type Controller struct {
	Member
	ID             string `json:"id"`
	Voter          bool   `json:"voter"`
	Leader         bool   `json:"leader"`
	SupportedLevel uint32 `json:"supportedLevel"`
	// applied is the index of the last log entry that it has applied.
	applied uint64
}

// Cluster is what an upgrade needs to know of a cluster at one moment.
type Cluster struct {
	Level       uint32       `json:"level"`
	Controllers []Controller `json:"controllers"`
	Agents      []Member     `json:"agents"`
	// index is that of the last entry that was committed when the cluster was asked.
	index uint64
}

// Observe reads the versions and the health of all members. It needs a quorum.
func Observe(ctx context.Context, api apiv1connect.ClusterServiceClient) (Cluster, error) {
	status, err := api.GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil {
		return Cluster{}, err
	}
	nodes, err := api.ListNodes(ctx, &apiv1.ListNodesRequest{})
	if err != nil {
		return Cluster{}, err
	}
	cluster := Cluster{Level: status.Level, index: status.GetInfo().GetRevision().GetIndex()}
	for _, m := range status.Members {
		cluster.Controllers = append(cluster.Controllers, Controller{
			Member: Member{Name: cmp.Or(m.Name, m.RaftAddress), Host: hostOf(m.ApiAddress), Version: m.Version, Trouble: controllerTrouble(m)},
			ID:     m.Id, Voter: m.Voter, Leader: m.Leader, SupportedLevel: m.SupportedLevel,
			applied: m.AppliedIndex,
		})
	}
	silent := map[uint32]bool{}
	for _, n := range nodes.Silent {
		silent[n.Node] = true
	}
	for _, n := range nodes.Nodes {
		if nodestatus.IsPoweredOff(n) { // It has no agent to upgrade.
			continue
		}
		spec := n.GetSpec()
		cluster.Agents = append(cluster.Agents, Member{
			Name: spec.GetName(), Host: hostOf(spec.GetAgentAddress()), Version: spec.GetAgentVersion(),
			Trouble: agentTrouble(n, silent[n.Number]),
		})
	}
	return cluster, nil
}

func controllerTrouble(m *apiv1.Member) string {
	if m.Quarantine != "" {
		return "quarantined: " + m.Quarantine
	}
	return strings.Join(m.Troubles, "; ")
}

func agentTrouble(n *apiv1.Node, silent bool) string {
	switch {
	case n.State != apiv1.NodeState_NODE_STATE_UP:
		return "down"
	case outage.AgentAway(n):
		return "agent is away"
	case n.Suspect || silent:
		return "not responding"
	}
	return ""
}

func hostOf(address string) string {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return address
	}
	return host
}

// SupportedLevel returns the highest feature level that every controller supports.
func (c Cluster) SupportedLevel() uint32 {
	var level uint32
	for i, controller := range c.Controllers {
		if i == 0 || controller.SupportedLevel < level {
			level = controller.SupportedLevel
		}
	}
	return level
}

// Controller finds a controller by name or id.
func (c Cluster) Controller(nameOrID string) (Controller, error) {
	var names []string
	for _, controller := range c.Controllers {
		if controller.Name == nameOrID || controller.ID == nameOrID {
			return controller, nil
		}
		names = append(names, controller.Name)
	}
	return Controller{}, fmt.Errorf("there is no controller %q: this cluster has %s", nameOrID, strings.Join(names, ", "))
}

// controllersBeside returns the controllers that run on an agent's machine. Loopback addresses tell nothing about that.
func (c Cluster) controllersBeside(agent Member) []Controller {
	isLoopback := agent.Host == "localhost" || net.ParseIP(agent.Host).IsLoopback()
	return slices.DeleteFunc(slices.Clone(c.Controllers), func(controller Controller) bool {
		sameHost := controller.Host == agent.Host && !isLoopback
		return !sameHost && controller.Name != agent.Name
	})
}
