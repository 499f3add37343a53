package lifecycle

import (
	"testing"

	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/ops/pool/provider"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func located(n *Node)    { n.Power.Machine = "m1" }
func leaving(n *Node)    { n.Power.ReleaseWhenIdle, n.Power.Cause = true, pools.MachineClosed }
func drainsHost(n *Node) { n.DrainsHost = true }
func lost(n *Node)       { n.Power.WasLost = true }
func owned(n *Node)      { n.HasOwners = true }

var (
	openHosts     = &Hosts{Cordoned: map[string]bool{"m2": true}}
	cordonedHosts = &Hosts{Cordoned: map[string]bool{"m1": true}}
	drainedHosts  = &Hosts{Drained: map[string]*apiv1.DrainedMachine{"m1": {Message: "bad fan"}}}
)

func TestANodeLeavesItsHostWhileThatIsClosed(t *testing.T) {
	with := func(hosts *Hosts, traits ...trait) Pool {
		pod := machine("p1", 7, provider.Active, "")
		pod.Host = "m1"
		return Pool{Nodes: []Node{node(1, pools.Up, traits...)}, Lists: true, Machines: []Machine{pod}, Hosts: hosts}
	}
	check(t, []scenario{
		{"a provider without hosts", with(nil), 2, ""},
		{"new", with(openHosts), 2, "locate 1 m1"},
		{"known", with(openHosts, located), 2, ""},
		{"cordoned", with(cordonedHosts, located), 2, "locate 1 m1 machine m1 is cordoned in Kubernetes"},
		{"still cordoned", with(cordonedHosts, located, leaving), 2, ""},
		{"uncordoned", with(openHosts, located, leaving), 2, "locate 1 m1"},
		{"the cordons are unknown", with(&Hosts{}, located, leaving), 2, ""},
		{"drained through another pod", with(drainedHosts, located), 2, "locate 1 m1 machine m1 is drained: bad fan"},
		{"drained through this pod", with(drainedHosts, located, drainsHost), 2, ""},
	})
}

func TestAPodThatWaitsIsCreatedAgainWhenAHostIsResumed(t *testing.T) {
	with := func(hosts *Hosts) Pool {
		pod := machine("p1", 7, provider.Unschedulable, "no GPU")
		pod.DrainedHosts = "m1"
		return Pool{Nodes: []Node{node(1, pools.Starting, accepted, listed)}, Lists: true, Machines: []Machine{pod}, Hosts: hosts}
	}
	check(t, []scenario{
		{"still drained", with(drainedHosts), 2, "wake 100"},
		{"it avoids no host", Pool{Nodes: with(nil).Nodes, Machines: []Machine{machine("p1", 7, provider.Unschedulable, "")}, Hosts: openHosts},
			2, "wake 100"},
		{"resumed", with(openHosts), 2, "evict [1]; wake 100"},
		{"too late", with(drainedHosts), 100, "fail [1] p1 did not join within 1m40s: the provider has no capacity outside the " +
			"drained machines that `muster pools` lists: no GPU"},
	})
}

func TestOnlyAFencedPodIsRemovedWithoutItsHost(t *testing.T) {
	with := func(phase provider.Phase, traits ...trait) Pool {
		pod := machine("p1", 7, phase, "")
		pod.StopDeadline = at(120)
		stopping := node(1, pools.Stopping, append(traits, issued, calling)...)
		return Pool{Nodes: []Node{stopping}, Lists: true, Machines: []Machine{pod}}
	}
	check(t, []scenario{
		{"lost and fenced", with(provider.Terminating, lost), 2, "remove {p1 7}"},
		{"lost, and a job may still run", with(provider.Terminating, lost, owned), 9999, ""},
		{"not deleted yet", with(provider.Active, lost), 9999, ""},
		{"in its grace period", with(provider.Terminating), 129, "wake 130"},
		{"its host died meanwhile", with(provider.Terminating), 130, "remove {p1 7}"},
	})
}

func TestAHostIsDeadOnlyIfBothSidesHaveLostIt(t *testing.T) {
	with := func(isDown, isSilent bool) Pool {
		pod, n := machine("p1", 7, provider.Active, ""), node(1, pools.Up, located)
		pod.Host, pod.IsHostSilent, n.IsDown = "m1", isSilent, isDown
		return Pool{Nodes: []Node{n}, Lists: true, Machines: []Machine{pod}, Hosts: openHosts}
	}
	check(t, []scenario{
		{"only the kubelet is silent", with(false, true), 2, ""},
		{"only the agent is silent", with(true, false), 2, ""},
		{"both are", with(true, true), 2, "locate 1 m1 machine m1 responds neither to Muster nor to Kubernetes"},
	})
}
