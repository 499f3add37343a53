package document

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Count counts the numbers of a folded index list ("0-7,16").
func Count(list string) int {
	n := 0
	for part := range strings.SplitSeq(list, ",") {
		from, to, ranged := strings.Cut(part, "-")
		low, err := strconv.Atoi(from)
		if err != nil {
			continue
		}
		high := low
		if ranged {
			if high, err = strconv.Atoi(to); err != nil {
				continue
			}
		}
		n += high - low + 1
	}
	return n
}

// Gres writes the GPUs of a share as "gpu:h100:2(IDX:0-1)".
func Gres(share *apiv1.NodeShare) string {
	n := Count(share.GetGpus())
	if n == 0 {
		return ""
	}
	kind := "gpu"
	if share.GetGpuType() != "" {
		kind += ":" + share.GetGpuType()
	}
	return fmt.Sprintf("%s:%d(IDX:%s)", kind, n, share.GetGpus())
}

// Partition writes a partition with its members; settings are the cluster's.
func Partition(p *apiv1.Partition, nodes []*apiv1.Node, settings *apiv1.Settings) Object {
	limit := Infinite()
	if s := p.GetMaxTimeS(); s != 0 && s != 4294967295 {
		limit = Number(s / 60)
	}
	usual := Unset()
	if s := p.GetDefaultTimeS(); s != 0 && s != 4294967295 {
		usual = Number(s / 60)
	}
	most := func(n uint32) Object {
		if n == 0 {
			return Infinite()
		}
		return Number(n)
	}
	state := "UP"
	if p.GetDown() {
		state = "DOWN"
	}
	var cpus, gpus uint32
	var memory uint64
	for _, n := range nodes {
		cpus += n.GetSpec().GetCpus()
		gpus += uint32(len(record.GPUsOf(n.GetSpec())))
		memory += n.GetSpec().GetMemoryMb()
	}
	tres := fmt.Sprintf("cpu=%d,mem=%dM,node=%d,billing=%d%s", cpus, memory, len(nodes), cpus, record.GPUTres(gpus))
	jobsPerCPU := 1
	if p.GetExclusive() {
		jobsPerCPU = 0 // Slurm's code for OverSubscribe=EXCLUSIVE
	}
	_, grace := record.PreemptMode(p, settings)
	return Object{
		{"name", p.GetName()},
		{"nodes", Object{{"allowed_allocation", ""}, {"configured", record.NodeNames(nodes)}, {"total", len(nodes)}}},
		{"cpus", Object{{"task_binding", 0}, {"total", cpus}}},
		{"defaults", Object{
			{"time", usual}, {"job", ""}, {"memory_per_cpu", p.GetDefaultMemoryPerCpuMb()},
			{"partition_memory_per_cpu", Counted(p.GetDefaultMemoryPerCpuMb())}, {"partition_memory_per_node", Unset()},
		}},
		{"maximums", Object{
			{"nodes", most(p.GetMaxNodes())}, {"time", limit}, {"over_time_limit", Unset()},
			{"cpus_per_node", most(p.GetMaxCpusPerNode())}, {"cpus_per_socket", most(p.GetMaxCpusPerSocket())},
			{"memory_per_cpu", 0}, {"partition_memory_per_cpu", Unset()}, {"partition_memory_per_node", Unset()},
			{"shares", jobsPerCPU}, {"oversubscribe", Object{{"jobs", jobsPerCPU}, {"flags", List()}}},
		}},
		{"minimums", Object{{"nodes", p.GetMinNodes()}}},
		{"accounts", Object{{"allowed", strings.Join(p.GetAllowAccounts(), ",")}, {"deny", strings.Join(p.GetDenyAccounts(), ",")}}},
		{"groups", Object{{"allowed", strings.Join(p.GetAllowGroups(), ",")}}},
		{"qos", Object{{"allowed", strings.Join(p.GetAllowQos(), ",")}, {"deny", strings.Join(p.GetDenyQos(), ",")}, {"assigned", p.GetQos()}}},
		{"partition", Object{{"state", List(state)}}},
		{"priority", Object{{"job_factor", p.GetPriorityFactor()}, {"tier", record.PriorityTier(p)}}},
		{"tres", Object{{"billing_weights", ""}, {"configured", tres}}},
		{"timeouts", Object{{"resume", Unset()}, {"suspend", Unset()}}},
		{"alternate", ""},
		{"cluster", ""},
		{"grace_time", grace},
		{"node_sets", ""},
		{"select_type", List()},
		{"suspend_time", Unset()},
		{"exclusive", p.GetExclusive()},
	}
}

// FreeMemory writes a node's free memory in MiB; sample is nil if there is none.
func FreeMemory(sample *apiv1.NodeLoad) Object {
	if sample == nil {
		return Unset()
	}
	return Number(sample.FreeMemoryMb)
}
