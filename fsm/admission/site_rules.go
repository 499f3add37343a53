package admission

import (
	"math"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// The settings that this file reads need level.SiteRules, so below that level it changes nothing.

// FillRequeue applies Settings.requeue_on_request. Commands set JobSpec.requeue for every batch job without --no-requeue, so a job
// counts as asking only if it also has automatic recovery, which --requeue sets, or a recovery policy of its own.
func FillRequeue(v *state.View, spec *apiv1.JobSpec) {
	hasOwnRecovery := spec.GetRecovery() != nil && !spec.Recovery.IsPartitionDefault
	if v.Settings().GetRequeueOnRequest() && spec.GetKind() == apiv1.JobKind_JOB_KIND_BATCH && !spec.AutomaticRecovery && !hasOwnRecovery {
		spec.Requeue = false
	}
}

// WithCPUsForMemory returns a request with as many CPUs as its memory needs under Partition.max_memory_per_cpu_mb.
func WithCPUsForMemory(r *apiv1.ResourceRequest, p *apiv1.Partition) *apiv1.ResourceRequest {
	mostMB := p.GetMaxMemoryPerCpuMb()
	if mostMB == 0 || r == nil {
		return r
	}
	r = proto.CloneOf(r)
	if len(r.Components) == 0 {
		raiseCPUs(r, mostMB)
	}
	for _, component := range r.Components {
		raiseCPUs(component, mostMB)
	}
	return r
}

func raiseCPUs(r *apiv1.ResourceRequest, mostMB uint64) {
	if r.GetMemoryPerCpuMb() > mostMB {
		factor := divideUp(r.MemoryPerCpuMb, mostMB)
		r.MemoryPerCpuMb = divideUp(r.MemoryPerCpuMb, factor)
		if r.CpusPerGpu > 0 {
			r.CpusPerGpu = narrow(uint64(r.CpusPerGpu) * factor)
		} else {
			r.CpusPerTask = narrow(uint64(max(r.CpusPerTask, 1)) * factor)
		}
	}
	need := shape.Of(r)
	leastOnNode := max(need.CPUsPerTask*max(need.PerNode, 1), uint64(r.MinCpusPerNode))
	if cpus := divideUp(r.MemoryPerNodeMb, mostMB); cpus > leastOnNode {
		r.MinCpusPerNode = narrow(cpus)
	}
}

func divideUp(a, b uint64) uint64 { return a/b + min(a%b, 1) }

func narrow(n uint64) uint32 { return uint32(min(n, math.MaxUint32)) }
