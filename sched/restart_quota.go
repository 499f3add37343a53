package sched

import (
	"fmt"

	"github.com/muster-hpc/muster/proto/textfmt"
)

// restartQuotas keeps the quota shares of restarting jobs during one pass. The replicated state stops counting a job
// when its last attempt is cleaned up, so without this other jobs would take the share while the job waits for a node.
type restartQuotas struct {
	holds *quotaHolds
	// secured has what this pass has set aside for each job, Keep.Counted included.
	secured map[JobID]Use
}

// secureLastShare sets aside what a job had in its last attempt, without the spares if the quotas lack capacity for them.
func (r *restartQuotas) secureLastShare(j *job) {
	if !j.class.hasDraws {
		return
	}
	q := queryFor(j)
	if r.secure(q, j.Keep.Groups, j.Keep.Spares) != nil {
		r.secure(q, j.Keep.Groups, nil)
	}
}

// secure charges what a job lacks for a placement to all of its quotas. If one of them has no capacity, it charges
// nothing and returns the shortfall. As in Apply, per-job limits do not apply to a restart, and a job may keep what is
// still counted for it even if a limit was lowered.
func (r *restartQuotas) secure(q *query, groups, spares []Group) *shortfall {
	keep := q.job.Keep
	if !r.holds.applyTo(q.class, keep.Partition) {
		return nil
	}
	secured, known := r.secured[q.job.ID]
	if !known {
		secured = keep.Counted
	}
	need := useOfPlacement(groups, spares).forTimeLimit(q.budgetS())
	draws := r.holds.table.drawsOf(q.class, keep.Partition)
	// A node that a quota has through another job costs it nothing.
	unshared := func(d quotaDraw, use Use, groups ...[]Group) Use {
		if !d.limitsDistinctNodes() {
			return use
		}
		return use.withoutNodes(r.holds.table.sharedNodes(d.quota, q.job.ID, nodesOfGroups(groups...), 0))
	}
	for _, d := range draws {
		why := r.checkOne(d, unshared(d, need, groups, spares), unshared(d, secured, keep.Groups, keep.Spares))
		if why.Code == None && len(spares) > 0 {
			why, _ = d.checkPerJobLimit(&need)
		}
		if why.Code != None {
			return &shortfall{reason: why, quota: d.quota, need: need.minus(secured), draws: draws}
		}
	}
	for _, d := range draws {
		needs, has := unshared(d, need, groups, spares), unshared(d, secured, keep.Groups, keep.Spares)
		r.holds.chargeOne(q, d.quota, d.shareOf(needs).minus(d.shareOf(has)))
	}
	secured.add(new(need.minus(secured)))
	if r.secured == nil {
		r.secured = map[JobID]Use{}
	}
	r.secured[q.job.ID] = secured
	return nil
}

// checkOne returns why a quota cannot raise a job's share from secured to need; None if it can.
func (r *restartQuotas) checkOne(d quotaDraw, need, secured Use) Reason {
	need, secured = d.shareOf(need), d.shareOf(secured)
	taken, missing := d.unavailableNow(nil), need.minus(secured)
	m := d.exceeded(&taken, &missing)
	if m == nil {
		return Reason{}
	}
	ofOthers := taken.minus(secured)
	return r.holds.explain(shortage{quota: d.quota, measure: m, asked: m.of(&need), used: m.of(&ofOthers)}).Reason
}

// await makes a job wait for a quota, and returns its reason. kept is the number of nodes that the job keeps meanwhile.
func (r *restartQuotas) await(q *query, short *shortfall, kept int) Reason {
	r.holds.addWaiter(q, short, false)
	return Reason{short.reason.Code, fmt.Sprintf("%s; it keeps %s for its restart until %s",
		short.reason.Sentence, textfmt.Plural(kept, "node"), q.job.Keep.Until.Stamp())}
}

// shareOf returns what one job's use counts against the quota: with the licence's units, unless the use is empty.
func (d quotaDraw) shareOf(use Use) Use { return use.withUnits(d.units * use.Jobs) }

// useOfPlacement returns what a job with these nodes counts against its quotas, without the seconds.
func useOfPlacement(groups, spares []Group) Use {
	use := Use{Jobs: 1}
	for _, list := range [][]Group{groups, spares} {
		for i := range list {
			g := &list[i]
			nodes := uint64(len(g.Nodes))
			use.Nodes += nodes
			use.addAmount(amount{cpus: uint32(g.CPUs.Count()), gpus: uint32(g.GPUs.Count()), memory: g.MemoryMB}, nodes)
		}
	}
	return use
}

// minus returns by how much each number exceeds that of another use; 0 where it does not.
func (u Use) minus(o Use) Use {
	over := func(a, b uint64) uint64 { return a - min(a, b) }
	return Use{
		Jobs: over(u.Jobs, o.Jobs), Nodes: over(u.Nodes, o.Nodes), CPUs: over(u.CPUs, o.CPUs), GPUs: over(u.GPUs, o.GPUs),
		MemoryMB: over(u.MemoryMB, o.MemoryMB), Units: over(u.Units, o.Units),
		GPUSeconds: over(u.GPUSeconds, o.GPUSeconds), CPUSeconds: over(u.CPUSeconds, o.CPUSeconds),
	}
}
