package record

import (
	"cmp"
	"slices"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// Reservation is the one in which the job runs, or those for which it waits: "a,b"; empty if none.
func (r *Row) Reservation() string {
	return cmp.Or(r.View.Reservations[r.Job.GetId()], r.Job.GetSpec().GetReservation())
}

// InReservation tells whether the job runs in, or waits for, one of these reservations. No names are any.
func (r *Row) InReservation(names []string) bool { return among(r.Reservation(), names) }

// InPartition tells whether the job or a component was placed in, or waits for, one of these partitions. No names are any.
func (r *Row) InPartition(names []string) bool {
	isThere := func(c *apiv1.ResourceRequest) bool { return slices.Contains(names, c.ComponentPartition) }
	return among(r.PartitionName(), names) || slices.ContainsFunc(r.Job.GetSpec().GetResources().GetComponents(), isThere)
}

// OnNodes tells whether the row's present or last nodes include one of these. No names are any.
// The API's filter is wider: it also takes a job that had the node in an earlier attempt.
func (r *Row) OnNodes(names NodeSet) bool {
	if len(names) == 0 {
		return true
	}
	list := r.NodeList()
	if status := r.Job.GetStatus(); r.Step == nil && status.GetCompleting() { // it may wait again already
		list = status.GetNodeList()
	}
	hosts, err := notation.Expand(list)
	return err == nil && slices.ContainsFunc(hosts, func(host string) bool { return names[host] })
}

func among(list string, names []string) bool {
	return len(names) == 0 || overlap(strings.Split(list, ","), names)
}

func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(name string) bool { return slices.Contains(b, name) })
}

// NodeSet has names of nodes.
type NodeSet map[string]bool

// NewNodeSet returns nil for a nil list.
func NewNodeSet(names []string) NodeSet {
	if names == nil {
		return nil
	}
	set := make(NodeSet, len(names))
	for _, name := range names {
		set[name] = true
	}
	return set
}
