package lifecycle

import (
	"cmp"
	"time"

	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/ops/pool/provider"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Pool is everything that Decide knows.
type Pool struct {
	Config *apiv1.NodePool
	// Nodes are the pool's nodes, by ascending number.
	Nodes []Node
	// Lists is set if the provider is a provider.Lister, and therefore idempotent.
	Lists bool
	// LeaderSince is when this leader's term began.
	LeaderSince time.Time
	// FenceDelay is how long a machine must be dead before its jobs may restart elsewhere on the provider's word alone.
	// Zero means never.
	FenceDelay time.Duration
	// Machines is the latest listing of a provider.Lister.
	Machines []Machine
	// Hosts is nil unless the provider is a provider.Hoster.
	Hosts *Hosts
}

// Hosts is what is known of the hosts of a provider.Hoster.
type Hosts struct {
	// Drained are the hosts that Muster has drained, by name.
	Drained map[string]*apiv1.DrainedMachine
	// Cordoned is nil until the provider has answered.
	Cordoned map[string]bool
}

// Node is a node of the pool, and what this leader remembers of it.
type Node struct {
	Number uint32
	Name   string
	Power  *apiv1.NodePower
	// IsDown is set if the node is powered off, lost or marked down.
	IsDown bool
	// HasOwners is set while a job runs on the node, or its cleanup there is not confirmed.
	HasOwners bool
	// DrainsHost is set if the node has a drain that passes to its host.
	DrainsHost bool
	// Calling is set while any call of this leader for the node is running.
	Calling bool
	// Outcome is that of this leader's last call for the present request and power state.
	Outcome Outcome
	// Listed is set if Pool.Machines was read after the last change of Power. Only then does absence mean anything.
	Listed bool
	// DeadSince is since when the listings have shown the machine of a node that is up as absent or failed; zero if they do not.
	DeadSince time.Time
}

// Outcome is how a provider call ended. The zero value means that no call has ended.
type Outcome struct {
	// Time is when it ended.
	Time time.Time
	// Failures counts the calls that failed since the last that succeeded.
	Failures int
	// Message says why the call failed.
	Message string
}

func (o Outcome) exists() bool    { return !o.Time.IsZero() }
func (o Outcome) succeeded() bool { return o.exists() && o.Failures == 0 }

// Machine is a machine that the provider lists.
type Machine struct {
	provider.Status
	// FirstSeen is when this leader first saw it.
	FirstSeen time.Time
}

// Machine identifies the node's present machine.
func (n Node) Machine() provider.Machine {
	return provider.Machine{Name: n.Name, Request: n.Power.GetRequest()}
}

// BootTimeout is the time in which a node must join after its start was issued.
func BootTimeout(config *apiv1.NodePool) time.Duration {
	return time.Duration(cmp.Or(config.GetBootTimeoutS(), pools.DefaultBootTimeoutS)) * time.Second
}

func releaseTimeout(config *apiv1.NodePool) time.Duration {
	return time.Duration(cmp.Or(config.GetReleaseTimeoutS(), pools.DefaultReleaseTimeoutS)) * time.Second
}

// StopTimeout bounds one call that stops machines.
func StopTimeout(config *apiv1.NodePool) time.Duration {
	return max(BootTimeout(config), releaseTimeout(config))
}
