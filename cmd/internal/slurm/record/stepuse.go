package record

import "github.com/muster-hpc/muster/proto/notation"

// StepUse is what a job's running steps hold of one node. Memory counts only if a step asked for some.
type StepUse struct {
	CPUs     int
	MemoryMB uint64
}

// StepUses returns the use of the job's steps in View.Steps, by node name.
func (r *Row) StepUses() map[string]StepUse {
	uses := map[string]StepUse{}
	for _, step := range r.View.Steps[r.Job.GetId()] {
		ask := step.GetSpec().GetResources()
		if ask.GetOverlap() {
			continue
		}
		holdsMemory := ask.GetMemoryPerNodeMb()+ask.GetMemoryPerCpuMb()+ask.GetMemoryPerGpuMb() > 0
		names, _ := notation.Expand(step.GetNodeList()) // the controllers wrote the list, in the order of the placement
		nameOf := map[uint32]string{}
		for _, group := range step.GetPlacement().GetGroups() {
			for _, number := range group.GetNodes() {
				if nameOf[number] == "" && len(nameOf) < len(names) {
					nameOf[number] = names[len(nameOf)]
				}
				use := uses[nameOf[number]]
				use.CPUs += int(notation.Mask(group.GetCpuMask()).Count())
				if holdsMemory {
					use.MemoryMB += group.GetMemoryMb()
				}
				uses[nameOf[number]] = use
			}
		}
	}
	return uses
}
