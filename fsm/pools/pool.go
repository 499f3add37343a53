package pools

import (
	"cmp"
	"fmt"
	"iter"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// The power states.
const (
	Down     = apiv1.PowerState_POWER_STATE_DOWN
	Starting = apiv1.PowerState_POWER_STATE_STARTING
	Up       = apiv1.PowerState_POWER_STATE_UP
	Stopping = apiv1.PowerState_POWER_STATE_STOPPING
)

// Defaults of a pool's times, in seconds.
const (
	DefaultIdleTimeS       = 600
	DefaultBootTimeoutS    = 600
	DefaultReleaseTimeoutS = 30
)

// IsOff reports whether a node is powered down, starting or stopping. Such a node has not failed. n may be nil.
func IsOff(n *apiv1.Node) bool { return state.SwitchedOff(n) }

// CanRequest reports whether a node could take work once it was requested. The pool's maximum and back-off apply besides.
func CanRequest(n *apiv1.Node) bool {
	return n.GetPower().GetState() == Down && !n.Drain && len(n.Owners) == 0
}

// IsWithdrawn reports whether a node that is up or starting takes no more work: an operator has drained it, or it is released once it
// is idle. Such a node does not count towards the minimum. A faulty node does, or the minimum would get round the rate of replacements.
func IsWithdrawn(n *apiv1.Node) bool {
	isActive := n.Power.State == Up || n.Power.State == Starting
	endsByItself := n.DrainedByHealth || n.ResumeTime != nil || n.DrainCause != apiv1.DrainCause_DRAIN_CAUSE_UNSPECIFIED
	isDrainedByOperator := n.Drain && !endsByItself && n.ReasonBy != "muster"
	return isActive && (isDrainedByOperator || n.Power.ReleaseWhenIdle)
}

// Counts are the numbers of a pool's nodes in each power state.
type Counts struct{ Down, Starting, Up, Stopping int }

// Machines returns the number of machines that exist or may exist. The pool's maximum bounds it.
func (c Counts) Machines() int { return c.Starting + c.Up + c.Stopping }

// Active returns the number of nodes that are up or starting.
func (c Counts) Active() int { return c.Starting + c.Up }

// Add changes the count of one state.
func (c *Counts) Add(power apiv1.PowerState, n int) {
	switch power {
	case Down:
		c.Down += n
	case Starting:
		c.Starting += n
	case Up:
		c.Up += n
	case Stopping:
		c.Stopping += n
	case apiv1.PowerState_POWER_STATE_UNSPECIFIED:
	}
}

// Pool is a pool in one view. It belongs to its caller, who may change Counts to follow the steps that it plans.
type Pool struct {
	// Config has every default filled in.
	Config *apiv1.NodePool
	// Status is never nil, and must not be modified.
	Status *apiv1.PoolStatus
	Counts Counts

	view *state.View
	keep map[string]bool
	// withdrawn counts the active nodes for which IsWithdrawn holds.
	withdrawn int
}

// Configured returns a pool's configuration as it was set, or nil. It does not look at the pool's nodes.
func Configured(v *state.View, name string) *apiv1.NodePool { return Find(v.Configuration(), name) }

// Find returns a pool of a configuration, or nil.
func Find(c *apiv1.Configuration, name string) *apiv1.NodePool {
	for _, config := range c.GetNodePools() {
		if config.Name == name {
			return config
		}
	}
	return nil
}

// Named returns a pool, or nil. It visits each of the pool's nodes.
func Named(v *state.View, name string) *Pool {
	config := Configured(v, name)
	if config == nil {
		return nil
	}
	p := &Pool{Status: Status(v, name), view: v, keep: KeptSet(config)}
	for n := range v.PoolNodes(name) {
		p.Counts.Add(n.Power.State, 1)
		if IsWithdrawn(n) {
			p.withdrawn++
		}
	}
	p.Config = withDefaults(config, p.Counts.Down+p.Counts.Machines())
	return p
}

// All returns the pools in the order of the configuration; nil if there are none.
func All(v *state.View) []*Pool {
	var all []*Pool
	for _, config := range v.Configuration().GetNodePools() {
		all = append(all, Named(v, config.Name))
	}
	return all
}

// Status returns what the cluster remembers of a pool. It is never nil.
func Status(v *state.View, name string) *apiv1.PoolStatus {
	if status := v.Entry(state.EntryPool.Key(name)).GetPoolStatus(); status != nil {
		return status
	}
	return &apiv1.PoolStatus{Name: name}
}

// Nodes yields the pool's nodes by number.
func (p *Pool) Nodes() iter.Seq[*apiv1.Node] { return p.view.PoolNodes(p.Config.Name) }

// Headroom returns how many more nodes the pool's maximum allows.
func (p *Pool) Headroom() int { return max(0, int(p.Config.MaxNodes)-p.Counts.Machines()) }

// AboveMinimum returns how many nodes the pool has beyond its minimum. It is negative if some are missing.
func (p *Pool) AboveMinimum() int { return p.Counts.Active() - p.withdrawn - int(p.Config.MinNodes) }

// NoteRelease changes the counts for a node that is about to stop.
func (p *Pool) NoteRelease(n *apiv1.Node) {
	if IsWithdrawn(n) {
		p.withdrawn--
	}
	p.Counts.Add(n.Power.State, -1)
	p.Counts.Add(Stopping, 1)
}

// IsBackingOff reports whether only operators may request nodes at a time, because a request failed.
func (p *Pool) IsBackingOff(now time.Time) bool { return IsBackingOff(p.Status, now) }

// IsPersistent reports whether a pool's machines keep their disks, certificates and hardware while they are down.
func IsPersistent(config *apiv1.NodePool) bool { return config.GetPrograms().GetPersistent() }

// Names returns the names of a pool's nodes.
func Names(config *apiv1.NodePool) ([]string, error) { return notation.Expand(hostList(config)) }

func hostList(config *apiv1.NodePool) string {
	if config.Nodes != "" {
		return config.Nodes
	}
	return fmt.Sprintf("%s-[1-%d]", config.Name, config.MaxNodes)
}

// nameSet expands a host list that Check has accepted.
func nameSet(list string) map[string]bool {
	if list == "" {
		return nil
	}
	names, _ := notation.Expand(list)
	set := make(map[string]bool, len(names))
	for _, name := range names {
		set[name] = true
	}
	return set
}

// NameSet returns the names of a pool that Check has accepted, for look-ups.
func NameSet(config *apiv1.NodePool) map[string]bool { return nameSet(hostList(config)) }

// KeptSet returns the names in keep_nodes of a pool that Check has accepted, for look-ups.
func KeptSet(config *apiv1.NodePool) map[string]bool { return nameSet(config.KeepNodes) }

func withDefaults(config *apiv1.NodePool, nodes int) *apiv1.NodePool {
	full := proto.CloneOf(config)
	full.Nodes = hostList(config)
	full.MaxNodes = cmp.Or(config.MaxNodes, uint32(nodes))
	full.IdleTimeS = cmp.Or(config.IdleTimeS, DefaultIdleTimeS)
	full.BootTimeoutS = cmp.Or(config.BootTimeoutS, DefaultBootTimeoutS)
	full.ReleaseTimeoutS = cmp.Or(config.ReleaseTimeoutS, DefaultReleaseTimeoutS)
	if full.MaxReplacementsPerHour == nil {
		full.MaxReplacementsPerHour = proto.Uint32(max(1, full.MaxNodes/10))
	}
	return full
}

const (
	// FirstBackOff follows one failed request. It is short, because many failures are transient.
	FirstBackOff = 10 * time.Second
	// MaxBackOff bounds the doubling, so that capacity which returns is used within minutes.
	MaxBackOff = 15 * time.Minute
	// ReplacementWindow is the time to which NodePool.max_replacements_per_hour applies.
	ReplacementWindow = time.Hour
)

// BackOff returns how long a pool waits after a number of consecutive failures.
func BackOff(failures uint32) time.Duration {
	wait := FirstBackOff
	for ; failures > 1 && wait < MaxBackOff; failures-- {
		wait *= 2
	}
	return min(wait, MaxBackOff)
}

// IsBackingOff reports whether a pool's retry time is still ahead.
func IsBackingOff(status *apiv1.PoolStatus, now time.Time) bool {
	return status.GetRetryTime() != nil && now.Before(status.RetryTime.AsTime())
}

// RecentReplacements returns the replacements that count against the pool's rate, oldest first. The list must not be modified.
func (p *Pool) RecentReplacements(now time.Time) []*timestamppb.Timestamp {
	times := p.Status.ReplacementTimes
	for len(times) > 0 && now.Sub(times[0].AsTime()) >= ReplacementWindow {
		times = times[1:]
	}
	return times
}

// ReplacementsLeft returns how many faulty nodes may be released at a time.
func (p *Pool) ReplacementsLeft(now time.Time) int {
	return max(0, int(p.Config.GetMaxReplacementsPerHour())-len(p.RecentReplacements(now)))
}
