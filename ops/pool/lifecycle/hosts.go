package lifecycle

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/ops/pool/provider"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// followHosts records the host of each node, and whether the node must leave it.
func (d *decision) followHosts() {
	if d.Hosts == nil {
		return
	}
	locate := &logv1.LocatePods{}
	command := &logv1.ChangePower{Step: &logv1.ChangePower_Locate{Locate: locate}}
	for _, node := range slices.Concat(d.nodesIn(pools.Starting), d.nodesIn(pools.Up)) {
		status := d.listed[node.Machine()]
		if status.Host == "" {
			// A pod's affinity cannot change, so only a new one can have the host that was resumed.
			if status.Phase == provider.Unschedulable && d.isAnyResumed(status.DrainedHosts) {
				d.plan.evict(node)
			}
			continue
		}
		location := d.locate(node, status)
		// A node that is drained for its own fault stays to be looked at, and one that goes anyway keeps its cause.
		mustLeave := location.IsClosed && !node.DrainsHost && !node.Power.GetReleaseWhenIdle()
		mayStay := !location.IsClosed && pools.IsLeavingMachine(node.Power) && d.Hosts.Cordoned != nil
		if node.Power.GetMachine() == "" || mustLeave || mayStay {
			command.Nodes = append(command.Nodes, node.Number)
			locate.Locations = append(locate.Locations, location)
		}
	}
	if len(command.Nodes) > 0 {
		d.plan.Commands = append(d.plan.Commands, command)
	}
}

// isAnyResumed takes provider.Status.DrainedHosts.
func (d *decision) isAnyResumed(hosts string) bool {
	isResumed := func(host string) bool { return d.Hosts.Drained[host] == nil }
	return hosts != "" && slices.ContainsFunc(strings.Split(hosts, ","), isResumed)
}

func (d *decision) locate(node Node, status provider.Status) *logv1.PodLocation {
	location := &logv1.PodLocation{Request: node.Power.GetRequest(), Machine: status.Host, IsClosed: true}
	// If both sides have lost the machine, the pod is replaced whatever the pool's rate of replacements. That rate
	// guards against a fault that every new pod would have too.
	isDead := status.IsHostSilent && node.IsDown && node.Power.GetState() == pools.Up
	switch drain := d.Hosts.Drained[status.Host]; {
	case drain != nil:
		location.Message = shorten(fmt.Sprintf("machine %s is drained: %s", status.Host, drain.Message))
	case d.Hosts.Cordoned[status.Host]:
		location.Message = fmt.Sprintf("machine %s is cordoned in Kubernetes", status.Host)
	case isDead:
		location.Message = fmt.Sprintf("machine %s responds neither to Muster nor to Kubernetes", status.Host)
	default:
		location.IsClosed = false
	}
	return location
}
