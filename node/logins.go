package node

import "slices"

// UserJobs returns the jobs of a user that have this node, in ascending order. It relies on the node's own records, so it needs no
// controller. A job that is still preparing here counts, because its script may already run on another node.
func (a *Agent) UserJobs(uid uint32) []uint32 {
	a.mu.Lock()
	defer a.mu.Unlock()
	var jobs []uint32
	for key, at := range a.attempts {
		owner := at.record.GetOwner()
		isOver := at.ended || at.reaping || at.record.GetReaped() || at.record.GetBootId() != a.instance.GetBootId()
		if owner != nil && owner.Uid == uid && !isOver {
			jobs = append(jobs, key.job)
		}
	}
	slices.Sort(jobs)
	return slices.Compact(jobs)
}
