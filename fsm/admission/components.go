package admission

import (
	"cmp"
	"fmt"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func hasOwnProperties(r *apiv1.ResourceRequest) bool {
	return r.GetComponentPartition() != "" || r.GetComponentName() != "" || r.GetComponentTimeLimitS() != 0
}

// checkComponents checks the components' own partitions and names. first is the job's first partition.
func checkComponents(v *state.View, spec *apiv1.JobSpec, owner *apiv1.Principal, first *apiv1.Partition) *apiv1.ErrorDetail {
	components := spec.Resources.GetComponents()
	if hasOwnProperties(spec.Resources) || len(components) > 0 && hasOwnProperties(components[0]) {
		return txn.Refuse("REQUEST_INVALID", "components", "only components after the first have their own partition, name and time limit; set those of the job")
	}
	for i, c := range components {
		refusal := bounds.CheckText("name", c.ComponentName, bounds.MaxNameBytes)
		if c.ComponentPartition != "" {
			refusal = cmp.Or(refusal, checkComponentPartition(v, spec, owner, first, c))
		}
		if refusal != nil {
			refusal.Sentence = fmt.Sprintf("component %d: %s", i, refusal.Sentence)
			return refusal
		}
	}
	return nil
}

func checkComponentPartition(v *state.View, spec *apiv1.JobSpec, owner *apiv1.Principal, first *apiv1.Partition, c *apiv1.ResourceRequest) *apiv1.ErrorDetail {
	p := v.Partition(c.ComponentPartition)
	if p == nil {
		return records.RefuseUnknownPartition(v, c.ComponentPartition)
	}
	if hasLimits := p.Qos != "" && p.Qos != first.Qos || p.MaxCpusPerNode > 0 || p.MaxCpusPerSocket > 0; hasLimits && p != first {
		return txn.Refuse("LIMIT_EXCEEDED", "partition "+p.Name, "partition %s has a QOS or a CPU limit, and a job counts against those of its first "+
			"component's partition; put this component first", p.Name)
	}
	if p.MaxTimeS != 0 && LeastTime(spec) > p.MaxTimeS {
		return txn.Refuse("TIME_LIMIT_INVALID", "partition "+p.Name, "it keeps its nodes for the job's %s, and partition %s allows %s; shorten the first "+
			"component's --time", txn.FormatDuration(LeastTime(spec)), p.Name, txn.FormatDuration(p.MaxTimeS))
	}
	alone := state.CopyJobSpec(spec)
	alone.Resources = c
	return admitted(v, p, alone, owner)
}

// limitToComponents lowers a job's time limit to what the partitions of its components allow.
func limitToComponents(v *state.View, spec *apiv1.JobSpec, limitS uint32) uint32 {
	for _, c := range spec.Resources.GetComponents() {
		if c.ComponentPartition != "" {
			limitS = min(limitS, cmp.Or(v.Partition(c.ComponentPartition).GetMaxTimeS(), limitS))
		}
	}
	return limitS
}
