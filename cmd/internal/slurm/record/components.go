package record

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// Components returns a row for each component of a heterogeneous job, and the row itself for other jobs. shares are what the job has on its nodes;
// nil while it has none.
func (r *Row) Components(shares []*apiv1.NodeShare) []*Row {
	asks := r.Job.GetSpec().GetResources().GetComponents()
	if len(asks) == 0 {
		return []*Row{r}
	}
	var rows []*Row
	for i, ask := range asks {
		own := *r
		own.Job = proto.CloneOf(r.Job)
		own.Job.Spec.Resources = proto.CloneOf(ask)
		own.Offset = uint32(i)
		if i == 0 { // Licences are the whole job's, and shown once.
			own.Job.Spec.Resources.Licenses = r.Job.GetSpec().GetResources().GetLicenses()
		}
		own.Component = fmt.Sprintf("%d+%d", r.Job.GetId(), i)
		spec, status := own.Job.Spec, own.Job.Status
		spec.Name = cmp.Or(ask.ComponentName, spec.Name)
		if ask.ComponentPartition != "" {
			spec.Partitions, status.Partition, own.Partition = []string{ask.ComponentPartition}, ask.ComponentPartition, ""
		}
		if ask.ComponentTimeLimitS != 0 {
			status.TimeLimitS = min(status.TimeLimitS, ask.ComponentTimeLimitS)
		}
		status.NodeList, status.NumNodes, status.NumCpus, status.NumGpus, status.NumTasks, status.MemoryMb = "", 0, 0, 0, 0, 0
		var names []string
		for _, s := range shares {
			if int(s.GetComponent()) != i {
				continue
			}
			names = append(names, s.GetNode())
			status.NumNodes++
			status.NumTasks += s.GetTasks()
			status.MemoryMb += s.GetMemoryMb()
			for sum, list := range map[*uint32]string{&status.NumCpus: s.GetCpus(), &status.NumGpus: s.GetGpus()} {
				if devices, err := notation.ExpandIndexes(list); err == nil && list != "" {
					*sum += uint32(len(devices))
				}
			}
		}
		status.NodeList = notation.Fold(names)
		rows = append(rows, &own)
	}
	return rows
}

// HetID is the id of a heterogeneous job, which all its components have; 0 for other jobs.
func (r *Row) HetID() uint32 {
	if r.Component == "" && !r.composed() {
		return 0
	}
	return r.Job.GetId()
}

// HetIDSet is the ids of all components, which are one; empty for other jobs.
func (r *Row) HetIDSet() string {
	if r.HetID() == 0 {
		return ""
	}
	return r.ID()
}

// composed tells whether the row is about a heterogeneous job as a whole.
func (r *Row) composed() bool { return len(r.Job.GetSpec().GetResources().GetComponents()) > 0 }

// total adds up what the components ask for.
func total[N uint32 | uint64](r *Row, of func(*Row) N) (sum N) {
	for _, part := range r.Components(nil) {
		sum += of(part)
	}
	return sum
}

// Passes reports whether a component has one of a filter's names and partitions. The controllers match whole jobs.
func (r *Row) Passes(f *apiv1.JobFilter) bool {
	return r.InPartition(f.GetPartitions()) && (len(f.GetNames()) == 0 || slices.Contains(f.GetNames(), r.Job.GetSpec().GetName()))
}
