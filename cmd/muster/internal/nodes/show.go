package nodes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/config"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/nodestatus"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// PrintNode prints a node with its devices, faults and conditions.
func PrintNode(ctx context.Context, a *cli.App, c *client.Client, name string) error {
	answer, err := c.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{Names: []string{name}})
	if err != nil {
		return err
	}
	if len(answer.Nodes) == 0 {
		return fmt.Errorf("there is no node %s: see `muster nodes`", name)
	}
	n := answer.Nodes[0]
	if a.JSON {
		return a.PrintJSON(n)
	}
	f, index := &cli.Fields{}, indexNodes(answer)
	f.Add("Node", "%s (number %d)", n.Spec.Name, n.Number)
	f.Add("State", "%s", index.state(n))
	if n.Reason != "" {
		f.Add("Reason", "%s (%s, %s)", n.Reason, n.ReasonBy, describe.Timestamp(n.ReasonTime))
	}
	f.Add("Deadline", "%s", nodestatus.DescribeDeadline(n, describe.DateTime))
	f.Add("Pool", "%s", describePower(n.Power))
	f.Add("Machine", "%s", n.Power.GetMachine())
	f.Add("Less hardware", "%s", n.Shortfall.GetMessage())
	f.Add("Partitions", "%s", index.partitionNames(n))
	f.Add("CPUs", "%d of %d allocated (%s)", n.CpusAllocated, n.Spec.Cpus, notation.Mask(n.CpusAllocatedMask))
	f.Add("Memory", "%s of %s allocated", config.FormatMemory(n.MemoryAllocatedMb), config.FormatMemory(n.Spec.MemoryMb))
	if len(n.Spec.Gpus) > 0 {
		f.Add("GPUs", "%s", gpuCounts(n))
		f.Add("In use", "%s", describeGPUs(n.GpusAllocatedMask))
		f.Add("Unusable", "%s", describeGPUs(n.GpusUnusableMask))
	}
	var owners []string
	names := jobreport.Names(listOwners(ctx, c, n))
	for _, o := range n.Owners {
		owner := cmp.Or(names[uint32(o>>32)], formatNodeJob(uint32(o>>32)))
		if o>>32 != 0 {
			owner += fmt.Sprintf(" (attempt %d)", uint32(o))
		}
		owners = append(owners, owner)
	}
	f.Add("Jobs", "%s", strings.Join(owners, ", "))
	f.Add("Block", "%s", n.Spec.Block)
	f.Add("NVLink domain", "%s", n.Spec.NvlinkDomain)
	if !nodestatus.IsPoweredOff(n) {
		f.Add("Agent", "%s, version %s", n.Spec.AgentAddress, n.Spec.AgentVersion)
	}
	f.Add("Epoch", "%d", n.Epoch)
	f.Add("Boot", "%s", n.Instance.GetBootId())
	f.Add("Joined", "%s", describe.Timestamp(n.JoinTime))
	if n.Spec.Declared {
		f.Add("Hardware", "declared, not detected")
	}
	f.Add("Limitations", "%s", strings.Join(n.Spec.Limitations, "; "))
	if n.Suspect {
		f.Add("Suspect", "its lease expired: it gets no new jobs, and the other nodes of its jobs are probing it")
	}
	if n.Untested {
		f.Add("Untested", "a job failure was attributed to it: it gets no new jobs until its health checks pass")
	}
	if n.HealthDrainWithheld {
		f.Add("Drain", "withheld: the hourly cap on automatic drains is reached (setting health_drain_percent)")
	}
	if n.Repair.GetState() == apiv1.NodeRepair_STATE_QUEUED {
		f.Add("Repair", "begins if %s lasts, and the cap on automatic drains allows it", n.Repair.Fault)
	}
	f.Write(a.Out)
	writeDevices(a, n)
	writeFaults(a, n)
	writeRepairs(a, n)
	writeConditions(a.Out, n)
	return nil
}

// listOwners returns the jobs on a node, or none if they cannot be read: their ids are true too.
func listOwners(ctx context.Context, c *client.Client, n *apiv1.Node) []*apiv1.Job {
	filter := &apiv1.JobFilter{}
	for _, owner := range n.Owners {
		filter.JobIds = append(filter.JobIds, uint32(owner>>32))
	}
	if len(filter.JobIds) == 0 {
		return nil
	}
	list, _ := c.Jobs().ListJobs(ctx, &apiv1.ListJobsRequest{Filter: filter, ExactIds: true, Brief: true})
	return list.GetJobs()
}

// writeRepairs writes the node's recent automatic repairs, the newest first.
func writeRepairs(a *cli.App, n *apiv1.Node) {
	if len(n.Repairs) == 0 {
		return
	}
	t := cli.Table{Header: []string{"REPAIR BEGAN", "FAULT", "ACTION", "RESULT"}}
	for i, r := range slices.Backward(n.Repairs) {
		result, phase := "returned to service", n.Repair.GetState()
		if r.FailureMessage != "" {
			result = "failed: " + notation.Printable(r.FailureMessage)
		} else if i == len(n.Repairs)-1 && (phase == apiv1.NodeRepair_STATE_ACTING || phase == apiv1.NodeRepair_STATE_TESTING) {
			result = "not finished"
		}
		t.Add(describe.Timestamp(r.Time), r.Fault, notation.EnumWord(r.Kind), result)
	}
	fmt.Fprintln(a.Out)
	t.Write(a.Out, a.Colour)
}

// PrintPartition prints a partition.
func PrintPartition(ctx context.Context, a *cli.App, c *client.Client, name string) error {
	answer, err := c.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{})
	if err != nil {
		return err
	}
	var known []string
	for _, p := range answer.Partitions {
		if p.Name != name {
			known = append(known, p.Name)
			continue
		}
		if a.JSON {
			return a.PrintJSON(p)
		}
		f := &cli.Fields{}
		f.Add("Partition", "%s", p.Name)
		f.Add("State", "%s", map[bool]string{false: "UP", true: "DOWN"}[p.Down])
		f.Add("Default", "%s", describe.YesNo(p.IsDefault))
		f.Add("Nodes", "%s", p.Nodes)
		limit := func(seconds uint32) string {
			if seconds == 0 {
				return "unlimited"
			}
			return config.FormatTime(seconds)
		}
		f.Add("Max time", "%s", limit(p.MaxTimeS))
		f.Add("Default time", "%s", map[bool]string{true: "same as max time", false: config.FormatTime(p.DefaultTimeS)}[p.DefaultTimeS == 0])
		if p.MaxNodes > 0 {
			f.Add("Max nodes", "%d", p.MaxNodes)
		}
		if p.AutoResume {
			f.Add("Auto-resume", "the default of its batch jobs")
		} else if p.Observe {
			f.Add("Auto-resume", "its batch jobs observe by default")
		}
		f.Add("Tier", "%d", p.PriorityTier)
		if p.Exclusive {
			f.Add("Exclusive", "always")
		}
		f.Write(a.Out)
		return nil
	}
	return fmt.Errorf("there is no partition %s: this cluster has %s", name, strings.Join(known, ", "))
}

// describeGPUs returns "" for none.
func describeGPUs(gpus notation.Mask) string {
	if gpus.Count() == 0 {
		return ""
	}
	return "GPU " + gpus.String()
}
