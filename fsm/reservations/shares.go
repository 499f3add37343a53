package reservations

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/shape"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// A partial reservation has a number of CPUs and GPUs on each of its nodes, not particular ones. While it is in force, other jobs
// have at most the rest of the node, and its own jobs at most its share.

// devices counts CPUs and GPUs.
type devices struct{ cpus, gpus int64 }

func (d devices) plus(o devices) devices  { return devices{d.cpus + o.cpus, d.gpus + o.gpus} }
func (d devices) minus(o devices) devices { return devices{d.cpus - o.cpus, d.gpus - o.gpus} }

func devicesIn(g *apiv1.NodeGroup) devices {
	return devices{int64(shape.Count(g.GetCpuMask())), int64(shape.Count(g.GetGpuMask()))}
}

func devicesOf(n *apiv1.Node) devices {
	return devices{int64(n.GetSpec().GetCpus()), int64(len(n.GetSpec().GetGpus()))}
}

// heldOn returns what an attempt runs on at a node.
func heldOn(a *apiv1.Attempt, node uint32) devices {
	for _, g := range a.Placement.GetGroups() {
		if slices.Contains(g.Nodes, node) {
			return devicesIn(g)
		}
	}
	return devices{}
}

func isPartial(r *apiv1.Reservation) bool { return len(r.GetCores()) > 0 || r.GetGpus() > 0 }

// shareOf returns what a partial reservation has of a node; nothing for any other reservation. r may be nil.
func shareOf(r *apiv1.Reservation, node uint32) devices {
	i, found := slices.BinarySearch(r.GetNodes(), node)
	if !found || i >= len(r.Shares) {
		return devices{}
	}
	return devices{int64(r.Shares[i].Cpus), int64(r.Shares[i].Gpus)}
}

// offer is the most that a partial reservation can have of a node.
type offer struct {
	node        *apiv1.Node
	cores, gpus int64
}

func threadsOf(n *apiv1.Node) int64 { return int64(shape.CoresOf(n.Spec).Threads) }

// coresFor returns the cores that come with some of a node's GPUs.
func coresFor(n *apiv1.Node, gpus int64) int64 {
	all := devicesOf(n)
	return max(all.cpus/threadsOf(n)*gpus/max(all.gpus, 1), 1)
}

// offerOf leaves out the shares of other reservations, and what jobs hold beyond the start.
func (h *honour) offerOf(n *apiv1.Node) offer {
	free := devicesOf(n)
	var others []string
	for _, other := range h.book.On(n.Number) {
		if other.Name != h.r.Name && isPartial(other) && reserve.Clash(other, h.r, h.now) {
			free, others = free.minus(shareOf(other, n.Number)), append(others, other.Name)
		}
	}
	for a := range h.v.NodeAttempts(n.Number) {
		isCounted := a.Reservation == h.r.Name || slices.Contains(others, a.Reservation)
		if records.IsLive(a) && endOfRun(a) > h.begin && !isCounted && !h.r.IgnoreJobs {
			free = free.minus(heldOn(a, n.Number))
		}
	}
	if h.had(n.Number) { // The reservation keeps its share, even beside jobs that it ignored when it was made.
		had := shareOf(h.old, n.Number)
		free = devices{max(free.cpus, had.cpus), max(free.gpus, had.gpus)}
	}
	o := offer{node: n, cores: max(free.cpus, 0) / threadsOf(n), gpus: max(free.gpus, 0)}
	for len(h.r.Cores) == 0 && o.gpus > 0 && coresFor(n, o.gpus) > o.cores {
		o.gpus--
	}
	return o
}

// isOfUse reports whether a node has some of everything that the reservation asks for.
func (o offer) isOfUse(r *apiv1.Reservation) bool { return o.cores > 0 && (r.Gpus == 0 || o.gpus > 0) }

func totalCores(r *apiv1.Reservation) (cores int64) {
	for _, n := range r.Cores {
		cores += int64(n)
	}
	return cores
}

// pickShares chooses the nodes of a partial reservation: its own first, and then those that offer the most. Without a node count it
// takes as few as suffice.
func (h *honour) pickShares(nodes []*apiv1.Node) (chosen []uint32) {
	var offers []offer
	for _, n := range nodes {
		if o := h.offerOf(n); o.isOfUse(h.r) {
			offers = append(offers, o)
		}
	}
	slices.SortFunc(offers, func(a, b offer) int {
		byGPUs := 0
		if h.r.Gpus > 0 {
			byGPUs = cmp.Compare(b.gpus, a.gpus)
		}
		isOwn := func(o offer) bool { return h.old != nil && h.book.Has(h.old, o.node.Number) }
		return cmp.Or(boolOrder(isOwn(a), isOwn(b)), byGPUs, cmp.Compare(b.cores, a.cores), cmp.Compare(a.node.Number, b.node.Number))
	})
	count := int(h.r.NodeCount)
	if len(h.r.Cores) > 1 {
		count = len(h.r.Cores)
	}
	cores, gpus := totalCores(h.r), int64(h.r.Gpus)
	for _, o := range offers {
		if count > 0 && len(chosen) == count || count == 0 && cores <= 0 && gpus <= 0 {
			break
		}
		chosen, cores, gpus = append(chosen, o.node.Number), cores-o.cores, gpus-o.gpus
	}
	slices.Sort(chosen)
	return chosen
}

// deal spreads a total as evenly as the limits allow. It returns what does not fit too.
func deal(total int64, limits []int64) (dealt []int64, left int64) {
	dealt = make([]int64, len(limits))
	for left = total; left > 0; {
		before := left
		for i := range dealt {
			if left > 0 && dealt[i] < limits[i] {
				dealt[i]++
				left--
			}
		}
		if left == before {
			break
		}
	}
	return dealt, left
}

// setShares divides the cores and GPUs of a partial reservation among its nodes.
func (h *honour) setShares() *apiv1.ErrorDetail {
	r := h.r
	lacks := func(format string, args ...any) *apiv1.ErrorDetail {
		return txn.Refuse("RESERVATION_IMPOSSIBLE", "reservation "+r.Name, "reservation %s asks for %s from %s on; ask for less, for more nodes (NodeCnt) or for "+
			"another time, or set IGNORE_JOBS", r.Name, fmt.Sprintf(format, args...), txn.FormatTime(h.begin))
	}
	var freeCores, freeGPUs []int64
	for _, number := range r.Nodes {
		o := h.offerOf(h.v.Node(number))
		freeCores, freeGPUs = append(freeCores, o.cores), append(freeGPUs, o.gpus)
	}
	gpus, missing := deal(int64(r.Gpus), freeGPUs)
	if missing > 0 {
		return lacks("%d GPUs, but %s can give %d with their cores", r.Gpus, r.NodeList, int64(r.Gpus)-missing)
	}
	cores, missing := deal(totalCores(r), freeCores)
	if missing > 0 {
		return lacks("%d cores, but %s can give %d", totalCores(r), r.NodeList, totalCores(r)-missing)
	}
	if len(r.Cores) > 1 && len(r.Cores) != len(r.Nodes) {
		return txn.Refuse("RESERVATION_INVALID", "reservation "+r.Name, "%d core counts are given for %d nodes; give one total, or one for each node", len(r.Cores), len(r.Nodes))
	}
	for i, number := range r.Nodes {
		n := h.v.Node(number)
		switch {
		case len(r.Cores) > 1:
			cores[i] = int64(r.Cores[i])
		case len(r.Cores) == 0 && gpus[i] > 0:
			cores[i] = coresFor(n, gpus[i])
		}
		if cores[i] == 0 || cores[i] > freeCores[i] {
			return lacks("%d nodes, but %s would have %d cores of %d that are free", len(r.Nodes), n.Spec.Name, cores[i], freeCores[i])
		}
		r.Shares = append(r.Shares, &apiv1.ReservedShare{Cpus: uint32(cores[i] * threadsOf(n)), Gpus: uint32(gpus[i])})
	}
	return nil
}

// CheckShares says why a job may not have some devices of a node beside the partial reservations there. A nil Scope allows all.
func (c *Scope) CheckShares(n *apiv1.Node, g *apiv1.NodeGroup) *apiv1.ErrorDetail {
	if c == nil || c.in != nil && !isPartial(c.in) && c.book.Has(c.in, n.Number) {
		return nil
	}
	for _, r := range c.book.On(n.Number) {
		if span, _ := reserve.At(r, c.run.Begin); isPartial(r) && reserve.Meets(r, c.run) {
			if left := c.leftAt(n, max(span.Begin, c.run.Begin)).minus(devicesIn(g)); left.cpus < 0 || left.gpus < 0 {
				return txn.Refuse("NODE_RESERVED", "node "+n.Spec.Name, "the placement does not fit on node %s beside the share of reservation %s", n.Spec.Name, r.Name)
			}
		}
	}
	return nil
}

// leftAt returns the CPUs and GPUs of a node that the job may use at a time, after partial reservations and other jobs have had theirs.
func (c *Scope) leftAt(n *apiv1.Node, at int64) devices {
	left := devicesOf(n)
	usedIn := map[string]devices{} // only looked up
	for a := range c.v.NodeAttempts(n.Number) {
		if records.IsLive(a) && a.JobId != c.job && endOfRun(a) > at && a.Suspension.GetSince() == nil {
			held := heldOn(a, n.Number)
			left, usedIn[a.Reservation] = left.minus(held), usedIn[a.Reservation].plus(held)
		}
	}
	for _, r := range c.book.On(n.Number) {
		if r.Name != c.in.GetName() && reserve.Meets(r, reserve.Span{Begin: at, End: at + 1}) {
			unused := shareOf(r, n.Number).minus(usedIn[r.Name])
			left = left.minus(devices{max(unused.cpus, 0), max(unused.gpus, 0)})
		}
	}
	if own := shareOf(c.in, n.Number); own != (devices{}) && !mayLeave(c.in) {
		unused := own.minus(usedIn[c.in.Name])
		left.cpus = min(left.cpus, unused.cpus)
		if own.gpus > 0 {
			left.gpus = min(left.gpus, unused.gpus)
		}
	}
	return left
}

// mayLeave reports whether a reservation's jobs may use more than it has.
func mayLeave(r *apiv1.Reservation) bool { return r.Flex || r.AnyNodes }
