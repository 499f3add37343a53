package quota

import (
	"cmp"
	"fmt"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/fsm/tally"
)

// Least returns what a job with a request has at least.
func Least(r *apiv1.ResourceRequest) tally.Use {
	u := tally.Use{Jobs: 1}
	parts := r.GetComponents()
	if len(parts) == 0 {
		parts = []*apiv1.ResourceRequest{r}
	}
	for _, part := range parts {
		need := shape.Of(part)
		gpus := max(need.GPUsTotal, need.GPUsPerNode*need.NodesMin, need.GPUsPerTask*need.Tasks)
		cpus := need.Tasks * need.CPUsPerTask
		if part.GetOvercommit() {
			cpus = need.NodesMin
		}
		cpus = max(cpus, uint64(part.GetMinCpusPerNode())*min(need.NodesMin, need.Tasks))
		u.Nodes, u.CPUs, u.GPUs = u.Nodes+need.NodesMin, u.CPUs+max(cpus, need.CPUsPerGPU*gpus), u.GPUs+gpus
		u.MemoryMB += part.GetMemoryPerNodeMb()*need.NodesMin + part.GetMemoryPerCpuMb()*cpus + part.GetMemoryPerGpuMb()*gpus
	}
	return u
}

// JobNodes returns the most nodes that a job of a subject may have; 0 if there is no such limit.
func JobNodes(v *state.View, who tally.Subject) (nodes uint32) {
	for _, q := range Of(v, who) {
		if most := q.Limits.JobNodes; most != nil && *most > 0 && (nodes == 0 || *most < nodes) {
			nodes = *most
		}
	}
	return nodes
}

// JobTime returns the longest time in seconds that a job of a subject may ask for, and whose limit that is; 0 if none has one.
func JobTime(v *state.View, who tally.Subject) (seconds uint32, whose string) {
	for _, q := range Of(v, who) {
		if most := q.Limits.JobTimeS; most != nil && *most > 0 && (seconds == 0 || *most < seconds) {
			seconds, whose = *most, q.Name
		}
	}
	return seconds, whose
}

// Each returns the most nodes, CPUs, GPUs and seconds of them for one job, NoLimit where there is no bound; false if there is none at all.
func (q *Quota) Each() (tally.Use, bool) {
	l := q.Limits
	if l == nil || l.JobNodes == nil && l.JobCpus == nil && l.JobGpus == nil && l.JobCpuMinutes == nil && l.JobGpuMinutes == nil {
		return tally.Use{}, false
	}
	one := Quota{Limits: &apiv1.Limits{Nodes: l.JobNodes, Cpus: l.JobCpus, Gpus: l.JobGpus, CpuMinutes: l.JobCpuMinutes, GpuMinutes: l.JobGpuMinutes}, Units: NoLimit}
	return one.Most(), true
}

// EachNode is Each for the CPUs, GPUs and memory that a job has on one node.
func (q *Quota) EachNode() (tally.Use, bool) {
	l := q.Limits
	if l == nil || l.NodeCpus == nil && l.NodeGpus == nil && l.NodeMemoryMb == nil {
		return tally.Use{}, false
	}
	one := Quota{Limits: &apiv1.Limits{Cpus: l.NodeCpus, Gpus: l.NodeGpus, MemoryMb: wide(l.NodeMemoryMb)}, Units: NoLimit}
	return one.Most(), true
}

// BeyondNode says of what a placement has more on its average node than it may; empty if of nothing. A request is not checked, because
// its number of nodes may depend on their size.
func (q *Quota) BeyondNode(has tally.Use) string {
	most, isBounded := q.EachNode()
	for _, m := range measures {
		if limit := m.of(&most); isBounded && limit != NoLimit && m.of(&has) > limit*has.Nodes {
			return fmt.Sprintf("%s allows %d %s on each node of a job; this one has %d on %d nodes", q.Name, limit, m.word, m.of(&has), has.Nodes)
		}
	}
	return ""
}

// Below says of what a job asks for less than it must; empty if of nothing.
func (q *Quota) Below(asks tally.Use) string {
	l := q.Limits
	for _, one := range []struct {
		least uint32
		asks  uint64
		word  string
	}{{l.GetJobMinNodes(), asks.Nodes, "nodes"}, {l.GetJobMinCpus(), asks.CPUs, "CPUs"}, {l.GetJobMinGpus(), asks.GPUs, "GPUs"}} {
		if one.asks < uint64(one.least) {
			return fmt.Sprintf("%s is for jobs with at least %d %s; this one asks for %d", q.Name, one.least, one.word, one.asks)
		}
	}
	return ""
}

// JobTimeFor is JobTime for a job of some size, which the limits on a job's minutes bound too.
func JobTimeFor(v *state.View, who tally.Subject, r *apiv1.ResourceRequest) uint32 {
	seconds, _ := JobTime(v, who)
	for _, q := range Of(v, who) {
		if q.Limits.JobCpuMinutes == nil && q.Limits.JobGpuMinutes == nil {
			continue
		}
		most, _ := q.Each()
		least := Least(r)
		longest := min(most.CPUSeconds/max(least.CPUs, 1), uint64(state.Unlimited))
		if least.GPUs > 0 {
			longest = min(longest, most.GPUSeconds/least.GPUs)
		}
		seconds = min(cmp.Or(seconds, state.Unlimited), uint32(max(longest, 1)))
	}
	return seconds
}

// Beyond says of what a job asks for more than one may have; empty if of nothing. timeS is its time limit, 0 if it names none.
func (q *Quota) Beyond(asks tally.Use, timeS uint32) string {
	l := q.Limits
	for _, one := range []struct {
		most *uint32
		asks uint64
		word string
	}{
		{l.JobNodes, asks.Nodes, "nodes"}, {l.JobCpus, asks.CPUs, "CPUs"}, {l.JobGpus, asks.GPUs, "GPUs"}, {l.JobTimeS, uint64(timeS), "seconds"},
	} {
		if one.most != nil && one.asks > uint64(*one.most) {
			return fmt.Sprintf("%s allows %d %s for a job; this one asks for %d", q.Name, *one.most, one.word, one.asks)
		}
	}
	if timeS != 0 {
		asks.CPUSeconds, asks.GPUSeconds = asks.CPUs*uint64(timeS), asks.GPUs*uint64(timeS)
	}
	minutes := &apiv1.Limits{CpuMinutes: l.JobCpuMinutes, GpuMinutes: l.JobGpuMinutes}
	for _, m := range measures {
		if most := m.most(minutes); most != nil && m.used(&asks) > *most*m.each {
			return fmt.Sprintf("%s allows %d %s for a job; ask for less, or for a shorter --time", q.Name, *most, m.word)
		}
	}
	return ""
}

// Refuse says why a job may not be submitted; empty if it may. elements is how many jobs it stands for, timeS the time limit that it asks for,
// 0 if none. counted are the sums that have it already, where it is moved.
func Refuse(v *state.View, who tally.Subject, r *apiv1.ResourceRequest, timeS uint32, elements uint64, counted ...tally.Key) string {
	least := Least(r)
	for _, q := range Of(v, who) {
		if why := cmp.Or(q.Beyond(least, timeS), q.Below(least)); why != "" {
			return why
		}
		if has, most := v.Sums().Of(q.Key).Submitted, q.Limits.Submitted; most != nil && has+elements > uint64(*most) && !slices.Contains(counted, q.Key) {
			return fmt.Sprintf("%s may have %d jobs that wait or run, and has %d; %d more are submitted", q.Name, *most, has, elements)
		}
		if q.Deny {
			if why := q.Excess(tally.Use{}, tally.Use{}, least); why != "" {
				return why
			}
		}
	}
	return ""
}
