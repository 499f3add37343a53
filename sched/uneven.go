package sched

import (
	"fmt"

	"github.com/muster-hpc/muster/proto/textfmt"
)

// uneven is tasks and GPUs in all that are dealt to a number of nodes, each by themselves, more to the first: where they can't go to nodes in the ratio
// of the whole job. Nodes are looked for as if all had as much as the first.
type uneven struct {
	nodes, tasks, gpus      uint32
	cpusPerTask, cpusPerGPU uint32
	minCPUs                 uint32
}

// dealt returns what the i-th of some nodes gets of a total. Spares, which follow on these, get what the first does.
func dealt(total, nodes, i uint32) uint32 {
	if i >= nodes {
		i = 0
	}
	return (total + nodes - 1 - i) / nodes
}

// holding returns what a node of an uneven shape has with so many tasks and GPUs.
func (s *shape) holding(tasks, gpus uint32) amount {
	cpus := max(1, s.uneven.minCPUs, tasks*s.uneven.cpusPerTask, gpus*s.uneven.cpusPerGPU)
	return amount{tasks, cpus, gpus, s.perNode + uint64(cpus)*s.perCPU + uint64(gpus)*s.perGPU}
}

// shapeFor brings a job's request into normal form for a partition and finds out whether it can ever start there.
func (inv *inventory) shapeFor(j *job, part *partition) classShape {
	if len(j.Request.Components) > 0 {
		return inv.componentsOf(j, part)
	}
	even, r := inv.evenShape(j, part), &j.Request
	if even.never.Code != BadConstraints || r.Tasks == 0 || r.GPUsTotal == 0 || r.GPUsPerTask+r.GPUsPerNode+r.TasksPerGPU > 0 || tooLarge(r) != "" {
		return even
	}
	r, _ = seated(r)
	most := min(r.Tasks, r.GPUsTotal, uint32(len(part.Nodes)))
	if asked := max(r.NodesMin, r.NodesMax); asked > 0 {
		most = min(most, asked)
	} else if r.TasksPerNode > 0 {
		most = min(most, dealt(r.Tasks, r.TasksPerNode, 0))
	}
	each, told := j.withRequest(j.Request), false
	e := &each.Request
	e.Tasks, e.GPUsTotal = 0, 0
	for n := max(1, min(r.NodesMin, r.Tasks), uint32(len(r.Include))); n <= most; n++ {
		tasks, gpus := dealt(r.Tasks, n, 0), dealt(r.GPUsTotal, n, 0)
		if n%max(r.Segment, 1) != 0 || r.TasksPerNode > 0 && tasks > r.TasksPerNode || tasks == e.TasksPerNode && gpus == e.GPUsPerNode {
			continue
		}
		e.NodesMin, e.NodesMax, e.TasksPerNode, e.GPUsPerNode = n, n, tasks, gpus
		s := inv.evenShape(each, part)
		if s.never.Code == BadConstraints && !told {
			// The first that some node could be part of says best what is missing.
			told, even.never.Sentence = s.largest > 0, fmt.Sprintf("with its %s and %s on %s it %s",
				textfmt.Plural(r.Tasks, "task"), textfmt.Plural(r.GPUsTotal, "GPU"), textfmt.Plural(n, "node"), s.never.Sentence)
		}
		if s.never.Code != BadConstraints && s.nodesMin == n {
			if s.uneven = (&uneven{nodes: n, tasks: r.Tasks, gpus: r.GPUsTotal, minCPUs: r.MinCPUs}); !r.Overcommit {
				s.uneven.cpusPerTask, s.uneven.cpusPerGPU = max(r.CPUsPerTask, 1), r.CPUsPerGPU
			}
			return s
		}
	}
	return even
}
