package record

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/proto/inventory"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// NodeState is how a node's state is written.
type NodeState struct {
	// Base is "DOWN", "IDLE", "MIXED" or "ALLOCATED".
	Base string
	// Drain tells that nothing new is placed there.
	Drain bool
	// Busy tells that jobs are there.
	Busy bool
	// Completing tells that all its jobs are being ended.
	Completing bool
	// Silent tells that it does not answer.
	Silent bool
	// Reserved and Maintenance tell that it is in a reservation now.
	Reserved, Maintenance bool
	// RebootRequested and RebootIssued tell that it waits for a reboot, or is being rebooted.
	RebootRequested, RebootIssued bool
	// Power is the power state of a pool's node, and unspecified for other nodes.
	Power apiv1.PowerState
	// PowerDownPending tells that it is released as soon as it is idle.
	PowerDownPending bool
}

// StateOfNode is the state of a node; completing tells whether all jobs on it are being ended.
func StateOfNode(n *apiv1.Node, completing bool) NodeState {
	s := NodeState{Base: "IDLE", Drain: n.GetDrain(), Busy: n.GetCpusAllocated() > 0 || len(n.GetOwners()) > 0}
	s.RebootRequested = n.GetReboot().GetState() == apiv1.RebootState_REBOOT_STATE_REQUESTED
	s.RebootIssued = n.GetReboot().GetState() == apiv1.RebootState_REBOOT_STATE_ISSUED
	s.Power = n.GetPower().GetState()
	s.PowerDownPending = s.Power == apiv1.PowerState_POWER_STATE_UP && n.GetPower().GetReleaseWhenIdle()
	switch {
	case HasFailed(n):
		s.Base, s.Silent = "DOWN", !s.RebootIssued
	case n.GetCpusAllocated() > 0 && n.GetCpusAllocated() >= n.GetSpec().GetCpus():
		s.Base = "ALLOCATED"
	case s.Busy:
		s.Base = "MIXED"
	}
	s.Completing = completing && s.Busy && s.Base != "DOWN"
	return s
}

// Long is sinfo's %T ("draining").
func (s NodeState) Long() string {
	return s.text("allocated", "mixed", "drained", "draining", "completing", "reserved", "reboot^")
}

// Short is sinfo's %t ("drng").
func (s NodeState) Short() string {
	return s.text("alloc", "mix", "drain", "drng", "comp", "resv", "boot^")
}

func (s NodeState) text(alloc, mix, drained, draining, completing, reserved, rebooting string) string {
	if s.RebootIssued {
		return rebooting
	}
	word := map[string]string{"DOWN": "down", "IDLE": "idle", "MIXED": mix, "ALLOCATED": alloc}[s.Base]
	switch {
	case s.Drain && s.Busy && s.Base != "DOWN":
		word = draining
	case s.Drain:
		word = drained
	case s.Completing:
		word = completing
	case s.Base == "IDLE" && s.Maintenance:
		word = "maint"
	case s.Base == "IDLE" && s.Reserved:
		word = reserved
	}
	switch {
	case s.RebootRequested:
		word += "@"
	case s.powerSuffix() != "":
		word += s.powerSuffix()
	case s.Silent:
		word += "*"
	}
	return word
}

// Words are the state as scontrol and JSON write it: the base and its flags.
func (s NodeState) Words() []string {
	words := []string{s.Base}
	if s.IsInPool() {
		words = append(words, "CLOUD")
	}
	if s.Completing {
		words = append(words, "COMPLETING")
	}
	if s.Drain {
		words = append(words, "DRAIN")
	}
	if s.Maintenance {
		words = append(words, "MAINTENANCE")
	}
	if flag := s.PowerFlag(); flag != "" {
		words = append(words, flag)
	}
	if s.RebootRequested {
		words = append(words, "REBOOT_REQUESTED")
	}
	if s.RebootIssued {
		words = append(words, "REBOOT_ISSUED")
	}
	if s.Reserved {
		words = append(words, "RESERVED")
	}
	if s.Silent {
		words = append(words, "NOT_RESPONDING")
	}
	return words
}

// Weight orders states as sinfo does: those with flags first, then mixed, allocated, idle and down.
func (s NodeState) Weight() int {
	weight := map[string]int{"DOWN": 1, "IDLE": 2, "ALLOCATED": 3, "MIXED": 5}[s.Base]
	if s.Drain {
		weight += 0x200
	}
	if s.Completing {
		weight += 0x400
	}
	if s.Silent {
		weight += 0x800
	}
	if s.PowerFlag() != "" {
		weight += 0x1000 * int(s.Power)
	}
	return weight
}

// Shares of CPUs and nodes by what they do, as in "A/I/O/T".
type Shares struct{ Allocated, Idle, Other, Total uint32 }

// String writes "A/I/O/T".
func (s Shares) String() string {
	return fmt.Sprintf("%d/%d/%d/%d", s.Allocated, s.Idle, s.Other, s.Total)
}

// Plus adds.
func (s Shares) Plus(o Shares) Shares {
	return Shares{s.Allocated + o.Allocated, s.Idle + o.Idle, s.Other + o.Other, s.Total + o.Total}
}

// CPUShares is what a node's CPUs do: idle ones of a drained or lost node are "other", and so are unusable ones.
func CPUShares(n *apiv1.Node) Shares {
	total, used := n.GetSpec().GetCpus(), n.GetCpusAllocated()
	free := total - min(used, total)
	if HasFailed(n) || n.GetDrain() {
		return Shares{Allocated: used, Other: free, Total: total}
	}
	unusable := uint32(0)
	for _, cpu := range notation.Mask(n.GetCpusUnusableMask()).Devices() {
		if cpu < int(total) && unusable < free && !notation.Mask(n.GetCpusAllocatedMask()).Has(cpu) {
			unusable++
		}
	}
	return Shares{Allocated: used, Idle: free - unusable, Other: unusable, Total: total}
}

// NodeAddress returns the host at which a node's tasks are reached, and its agent's port.
func NodeAddress(n *apiv1.Node) (host, port string) {
	host, port, _ = net.SplitHostPort(n.GetSpec().GetAgentAddress()) // A pool's node without a machine has none.
	return cmp.Or(n.GetSpec().GetTaskAddress(), host), port
}

// NodeShares is what a node does.
func NodeShares(s NodeState) Shares {
	switch {
	case s.Base == "DOWN" || s.Drain && !s.Busy:
		return Shares{Other: 1, Total: 1}
	case s.Busy:
		return Shares{Allocated: 1, Total: 1}
	}
	return Shares{Idle: 1, Total: 1}
}

// Gres is a node's GPUs as "gpu:h100:8", by type, and its other devices ("ib:mlx5:2"); empty if it has none.
func Gres(n *apiv1.Node) string {
	parts := []string{gresText(n, "", func(int) bool { return true })}
	for _, g := range n.GetSpec().GetGres() {
		parts = append(parts, gresName(g)+strconv.FormatUint(uint64(g.GetCount()), 10))
	}
	return joined(parts)
}

// GresUsed is what of a node's GPUs and other devices is in use, as "gpu:h100:2(IDX:0-1),ib:0(IDX:N/A)".
func GresUsed(n *apiv1.Node) string {
	parts := []string{gresText(n, "(IDX:%s)", notation.Mask(n.GetGpusAllocatedMask()).Has)}
	used := map[string]notation.Mask{}
	for _, share := range n.GetGresAllocated() {
		used[share.GetName()] = share.GetMask()
	}
	first := map[string]int{} // units are counted over all entries of a name
	for _, g := range n.GetSpec().GetGres() {
		from := first[g.GetName()]
		first[g.GetName()] += int(g.GetCount())
		var units []int
		for _, unit := range used[g.GetName()].Devices() {
			if unit >= from && unit < from+int(g.GetCount()) {
				units = append(units, unit)
			}
		}
		parts = append(parts, fmt.Sprintf("%s%d(IDX:%s)", gresName(g), len(units), cmp.Or(notation.FoldIndexes(units), "N/A")))
	}
	return joined(parts)
}

// gresName is the name and type of a generic resource, ready for a count.
func gresName(g *apiv1.Gres) string {
	if g.GetType() == "" {
		return g.GetName() + ":"
	}
	return g.GetName() + ":" + g.GetType() + ":"
}

// joined joins what is not empty with commas.
func joined(parts []string) string {
	return strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), ",")
}

// gresText counts the GPUs that are wanted, by type in order of appearance; index is a format for their numbers.
func gresText(n *apiv1.Node, index string, wanted func(int) bool) string {
	var order []string
	by := map[string][]int{}
	for _, g := range inventory.PresentGPUs(n) {
		if _, seen := by[g.GetType()]; !seen {
			order = append(order, g.GetType())
			by[g.GetType()] = nil
		}
		if wanted(int(g.GetIndex())) {
			by[g.GetType()] = append(by[g.GetType()], int(g.GetIndex()))
		}
	}
	var parts []string
	for _, kind := range order {
		text := "gpu:"
		if kind != "" {
			text += kind + ":"
		}
		text += strconv.Itoa(len(by[kind]))
		if index != "" {
			text += fmt.Sprintf(index, cmp.Or(notation.FoldIndexes(by[kind]), "N/A"))
		}
		parts = append(parts, text)
	}
	return strings.Join(parts, ",")
}

// Members returns the nodes of a partition in natural order of their names.
func Members(p *apiv1.Partition, nodes []*apiv1.Node) []*apiv1.Node {
	contains := membershipTest(p)
	var members []*apiv1.Node
	for _, n := range nodes {
		if contains(n) {
			members = append(members, n)
		}
	}
	slices.SortStableFunc(members, func(a, b *apiv1.Node) int {
		return notation.Compare(a.GetSpec().GetName(), b.GetSpec().GetName())
	})
	return members
}

// PartitionsByNode names the partitions of each node, by the node's name and in the order of the partitions.
func PartitionsByNode(partitions []*apiv1.Partition, nodes []*apiv1.Node) map[string][]string {
	found := make(map[string][]string, len(nodes))
	for _, p := range partitions {
		contains := membershipTest(p)
		for _, n := range nodes {
			if name := n.GetSpec().GetName(); contains(n) && !slices.Contains(found[name], p.GetName()) { // a node may be listed twice
				found[name] = append(found[name], p.GetName())
			}
		}
	}
	return found
}

// membershipTest expands a partition's host list, once for all nodes.
func membershipTest(p *apiv1.Partition) func(*apiv1.Node) bool {
	if strings.EqualFold(p.GetNodes(), "ALL") {
		return func(*apiv1.Node) bool { return true }
	}
	list, _ := notation.Expand(p.GetNodes()) // the controllers have checked the list
	names := NewNodeSet(list)
	return func(n *apiv1.Node) bool { return names[n.GetSpec().GetName()] }
}

// NodeNames folds the names of nodes.
func NodeNames(nodes []*apiv1.Node) string {
	names := make([]string, len(nodes))
	for i, n := range nodes {
		names[i] = n.GetSpec().GetName()
	}
	return notation.Fold(names)
}

// OwnerJobs are the jobs that are on a node.
func OwnerJobs(n *apiv1.Node) []uint32 {
	var jobs []uint32
	for _, owner := range n.GetOwners() {
		if id := uint32(owner >> 32); !slices.Contains(jobs, id) {
			jobs = append(jobs, id)
		}
	}
	return jobs
}

// PriorityTier is the tier of a partition; one that was not given is 1, as in Slurm.
func PriorityTier(p *apiv1.Partition) uint32 { return cmp.Or(p.GetPriorityTier(), 1) }

// PreemptMode is how jobs of a partition make way for others, as Slurm writes it, and in how many seconds; settings are the cluster's.
func PreemptMode(p *apiv1.Partition, settings *apiv1.Settings) (mode string, graceS uint32) {
	switch cmp.Or(p.GetPreemptMode(), settings.GetPreemptMode()) {
	case apiv1.PreemptMode_PREEMPT_MODE_REQUEUE:
		mode = "REQUEUE"
	case apiv1.PreemptMode_PREEMPT_MODE_CANCEL:
		mode = "CANCEL"
	case apiv1.PreemptMode_PREEMPT_MODE_SUSPEND:
		mode = "SUSPEND"
	default:
		return "OFF", 0
	}
	return mode, cmp.Or(p.GetPreemptGraceS(), settings.GetPreemptGraceS(), 120)
}

// GPUsOf returns the GPUs of a node, without the entries of numbers that no device has any more.
func GPUsOf(spec *apiv1.NodeSpec) []*apiv1.Gpu {
	return slices.DeleteFunc(slices.Clone(spec.GetGpus()), func(g *apiv1.Gpu) bool { return g.GetType() == "none" })
}
