package doctor

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/nodestatus"
	"github.com/muster-hpc/muster/proto/outage"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

const (
	quarantineRemedy = "run `muster join` on its host, with a token from `muster join-token create --role controller`; for a controller that is " +
		"run by hand, or a cluster without a quorum, see docs/operator/controllers.md"
	stallRemedy = "stop no other controller; check the disk (`dmesg`) and the Raft port of each one named, or replace it (docs/operator/controllers.md)"
)

// Unreachable is the report on a cluster that could not be asked.
func Unreachable(err error) (r Report) {
	r.run("controllers", func(c *check) string {
		c.fail("the cluster cannot be asked: "+errdetail.Sentence(err),
			"repair what `muster doctor host` finds here and on the controllers; if most controllers are lost, see docs/operator/recovery.md")
		return ""
	})
	return r
}

// ExamineCluster checks the controllers, the nodes and the backups, and connects to every member from this host.
func ExamineCluster(ctx context.Context, api *client.Client) (r Report) {
	status, err := api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil {
		return Unreachable(err)
	}
	list, err := api.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{})
	if err != nil {
		return Unreachable(err)
	}
	endpoints := listEndpoints(status.Members, list.Nodes)
	withDown := slices.Concat(endpoints, listDownEndpoints(list.Nodes))
	probeAll(ctx, withDown)

	r.run("controllers", func(c *check) string { return checkControllers(c, status) })
	r.run("nodes", func(c *check) string { return checkNodes(c, list.Nodes, list.Silent) })
	if len(status.Configuration.GetNodePools()) > 0 {
		pools, err := api.Pools().ListPools(ctx, &apiv1.ListPoolsRequest{})
		r.run("pools", func(c *check) string { return checkPools(c, pools, err) })
	}
	r.run("versions", func(c *check) string { return checkVersions(c, status, list.Nodes) })
	r.run("ports", func(c *check) string {
		for _, e := range endpoints {
			e.checkReachable(c)
		}
		return fmt.Sprintf("all %d API and agent ports answer from this host", len(endpoints))
	})
	r.run("clocks", func(c *check) string {
		for _, e := range endpoints {
			e.checkClock(c)
		}
		return fmt.Sprintf("the members that answer are within %v of this host", warnClockOffset)
	})
	r.run("certificates", func(c *check) string {
		authority, _ := api.Enrollment().GetAuthority(ctx, &apiv1.GetAuthorityRequest{}) // older releases do not say
		trusted, _ := pki.ParseCertificates(authority.GetCaPem())
		for _, e := range withDown {
			e.checkCertificate(c, time.Now())
			e.checkIssuer(c, trusted)
		}
		for _, warning := range status.CertificateWarnings {
			c.warn(warning, "see `muster certs`")
		}
		return "the members that answer have usable keys and current certificates"
	})
	backups, err := api.Backups().GetBackupStatus(ctx, &apiv1.GetBackupStatusRequest{})
	r.run("backup", func(c *check) string { return checkBackups(c, backups, err, len(status.Members), time.Now()) })
	return r
}

// listEndpoints returns the ports that users need. Nodes that are down are reported as such.
func listEndpoints(members []*apiv1.Member, nodes []*apiv1.Node) (endpoints []*endpoint) {
	for _, m := range members {
		if m.ApiAddress != "" {
			endpoints = append(endpoints, &endpoint{host: m.Name, address: m.ApiAddress, kind: apiPort})
		}
	}
	for _, n := range nodes {
		if n.State == apiv1.NodeState_NODE_STATE_UP && !outage.AgentAway(n) {
			endpoints = append(endpoints, &endpoint{host: n.Spec.GetName(), address: n.Spec.GetAgentAddress(), kind: agentPort})
		}
	}
	return endpoints
}

func listDownEndpoints(nodes []*apiv1.Node) (endpoints []*endpoint) {
	for _, n := range nodes {
		if n.State != apiv1.NodeState_NODE_STATE_UP && !nodestatus.IsPoweredOff(n) && len(endpoints) < maxProbes {
			endpoints = append(endpoints, &endpoint{host: n.Spec.GetName(), address: n.Spec.GetAgentAddress(), kind: agentPort, isDown: true})
		}
	}
	return endpoints
}

func checkControllers(c *check, status *apiv1.GetClusterResponse) string {
	voters := 0
	for _, m := range status.Members {
		if m.Voter {
			voters++
		}
		if m.Quarantine != "" {
			c.add(m.Name, Failure, "quarantined: "+m.Quarantine, quarantineRemedy)
		}
		for _, trouble := range m.Troubles {
			remedy := "run `muster doctor host` there; if the machine is lost, replace it (docs/operator/controllers.md)"
			if hostctl.Trouble(trouble).IsStall() {
				remedy = stallRemedy
			}
			c.add(cmp.Or(m.Name, m.RaftAddress), Failure, trouble, remedy)
		}
	}
	for _, alarm := range status.Scheduler.GetAlarms() {
		c.warn(alarm, "do what the alarm says, if it names a remedy; the leader's log has the details")
	}
	tolerated := (voters - 1) / 2
	if tolerated == 0 {
		c.warn(fmt.Sprintf("the cluster tolerates no controller failure: it has %d of the 3 voters that this needs", voters),
			"add controllers: `muster join-token create --role controller`, then `muster join` on each")
	}
	return fmt.Sprintf("%d healthy voters, of which %d may fail", voters, tolerated)
}

func checkNodes(c *check, nodes []*apiv1.Node, silent []*apiv1.SilentNode) string {
	if len(nodes) == 0 {
		c.warn("there is no compute node", "add one: `muster join-token create --role node`, then `muster join` there")
	}
	isSilent := map[uint32]bool{}
	for _, n := range silent {
		isSilent[n.Node] = true
	}
	off := 0
	for _, n := range nodes {
		name := n.Spec.GetName()
		switch {
		case nodestatus.IsPoweredOff(n) && n.Drain:
			c.add(name, Warning, "drained, so its pool does not use it: "+n.Reason, "run `muster nodes resume NODE`")
			continue
		case nodestatus.IsPoweredOff(n):
			off++
			continue
		case n.Reboot.GetState() == apiv1.RebootState_REBOOT_STATE_ISSUED:
			c.add(name, Warning, "rebooting", "wait for its agent to return")
			continue
		case n.State != apiv1.NodeState_NODE_STATE_UP && n.Reboot.GetState() == apiv1.RebootState_REBOOT_STATE_TIMED_OUT:
			c.add(name, Warning, "down: it has not returned from its reboot", "look at its console, then run `muster doctor host` there")
			continue
		case n.State != apiv1.NodeState_NODE_STATE_UP:
			c.add(name, Warning, "down", "run `muster doctor host` there; retire a node for good with `muster nodes remove`")
			continue
		case n.Suspect || isSilent[n.Number]:
			c.add(name, Warning, "not responding: the leader has not heard from it for a whole lease", "run `muster doctor host` there")
		case n.Drain && !n.Power.GetReleaseWhenIdle():
			c.add(name, Warning, "drained: "+n.Reason, drainRemedy(n))
		}
		for _, condition := range n.Conditions {
			if condition.Severity > apiv1.ConditionSeverity_CONDITION_SEVERITY_INFO {
				c.add(name, Warning, condition.Reason, cmp.Or(condition.Clears, "see `muster nodes show`"))
			}
		}
		for _, limitation := range n.Spec.GetLimitations() {
			if !strings.HasPrefix(limitation, "no GPUs") { // A node without GPUs is ordinary; the host check looks at the PCI bus.
				c.add(name, Warning, limitation, "run `muster doctor host` there")
			}
		}
	}
	summary := fmt.Sprintf("%d up, with no condition and nothing missing", len(nodes)-off)
	if off > 0 {
		summary += fmt.Sprintf("; %d not powered", off)
	}
	return summary
}

func drainRemedy(n *apiv1.Node) string {
	switch {
	case n.Repair.GetState() == apiv1.NodeRepair_STATE_NEEDS_PERSON:
		return "repair it, then run `muster nodes repaired NODE --reason TEXT`"
	case n.DrainCause == apiv1.DrainCause_DRAIN_CAUSE_REPAIR:
		return "it is being repaired, and returns when it has passed its test; `muster nodes resume NODE` ends that"
	case n.DrainCause == apiv1.DrainCause_DRAIN_CAUSE_HARDWARE:
		return "the drain ends when its agent starts with the hardware that it had; to keep the node as it is, run `muster nodes accept NODE`"
	case n.DrainCause == apiv1.DrainCause_DRAIN_CAUSE_REBOOT:
		return "it reboots when its jobs have ended; `scontrol cancel_reboot NODE` withdraws that"
	case n.Shortfall != nil:
		return "it also has less hardware: repair it or run `muster nodes accept NODE`, then run `muster nodes resume NODE`"
	}
	return "repair it, then run `muster nodes resume NODE`"
}

func checkVersions(c *check, status *apiv1.GetClusterResponse, nodes []*apiv1.Node) string {
	var versions []string
	supported := ^uint32(0)
	for _, m := range status.Members {
		if m.Name == "" { // It is still joining, which the check of the controllers reports.
			continue
		}
		versions = append(versions, m.Version)
		supported = min(supported, m.SupportedLevel)
	}
	for _, n := range nodes {
		if !nodestatus.IsPoweredOff(n) {
			versions = append(versions, n.Spec.GetAgentVersion())
		}
	}
	slices.Sort(versions)
	versions = slices.Compact(versions)
	if len(versions) > 1 {
		c.warn("the members run different releases: "+strings.Join(versions, ", "), "`muster cluster upgrade` shows the next step")
	} else if status.Level < supported {
		c.warn(fmt.Sprintf("the feature level is %d, and the controllers support %d", status.Level, supported),
			"run `muster cluster upgrade finalize` when you no longer need to roll back")
	}
	return fmt.Sprintf("every member runs %s, at feature level %d", strings.Join(versions, ""), status.Level)
}
