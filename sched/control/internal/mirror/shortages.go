package mirror

import (
	"slices"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/sched"
)

// reclaimEveryS is how often, in seconds of the state's time, claims follow the changes that free no node, such as a new time limit.
// Finding claims reads all nodes, and a changed claim rebuilds the planner's index.
const reclaimEveryS = 10

// shortages keeps the queue off the nodes that reservations have claimed to replace failed ones. The claims are found before the pass
// that first sees a node free, so no job can get there first.
type shortages struct {
	// windows are those of the reservations themselves.
	windows []sched.Window
	// failed has the failed nodes of the reservations that replace them or have spares, and claimed the revision at which each claimed node was last touched.
	failed  map[uint32]bool
	claimed map[uint32]state.Rev
	foundAt int64
	isStale bool
}

// noteNodeForShortages finds out whether a change of a node calls for other claims at once.
func (m *Mirror) noteNodeForShortages(v *fsm.View, number uint32) {
	s, n := &m.shortages, v.Node(number)
	isReserved := len(m.customs.book.On(number)) > 0
	isSound := reservations.IsInService(n) && !n.Suspect
	hasFailedOrReturned := isReserved && isSound == s.failed[number]
	mayBeFree := len(s.failed) > 0 && len(n.GetOwners()) == 0
	mayBeAvoided := isReserved && len(n.GetOwners()) == 0
	s.isStale = s.isStale || hasFailedOrReturned || mayBeFree || mayBeAvoided
}

// followShortages gives the planner the reservations and their claims.
func (m *Mirror) followShortages(v *fsm.View) {
	s, now := &m.shortages, v.StateTime().Unix()
	for number, touched := range s.claimed { // A job there may have failed, and then restarts in place.
		s.isStale = s.isStale || state.RevOf(v.NodeTouched(number)) != touched
	}
	isDue := len(s.windows) > 0 && now >= s.foundAt+reclaimEveryS
	if !s.isStale && !isDue {
		return
	}
	*s = shortages{windows: s.windows, failed: map[uint32]bool{}, claimed: map[uint32]state.Rev{}, foundAt: now}
	windows := slices.Clone(s.windows)
	for _, shortage := range reservations.Shortages(v, now) {
		r := shortage.Reservation
		if !reservations.ReplacesNodes(r) && r.Spares == 0 {
			continue
		}
		i := slices.IndexFunc(windows, func(w sched.Window) bool { return w.Name == r.Name })
		windows[i].Spares -= min(r.Spares, usedSpares(v, r.Name, shortage.Failed))
		for _, number := range shortage.Failed {
			s.failed[number] = true
		}
		if len(shortage.Claims) == 0 || len(r.Shares) > 0 { // A reservation of cores or GPUs has no right to whole nodes.
			continue
		}
		// No job can name this window, and it lends nothing. It has the reservation's times, so that shorter jobs may come before it.
		own := Window(r)
		claim := sched.Window{Name: r.Name + " (replacements)", Spans: own.Spans, Recurs: own.Recurs, ClaimOf: r.Name}
		for _, c := range shortage.Claims {
			claim.Nodes = append(claim.Nodes, sched.NodeID(c.Node))
			s.claimed[c.Node] = state.RevOf(v.NodeTouched(c.Node))
		}
		slices.Sort(claim.Nodes)
		if m.isIdle { // Without jobs the claimed nodes are free, so the leader would add them to the reservation at once.
			own.Nodes = slices.Sorted(slices.Values(slices.Concat(own.Nodes, claim.Nodes)))
			windows = slices.DeleteFunc(slices.Clone(windows), func(w sched.Window) bool { return w.Name == own.Name })
			claim = own
		}
		windows = append(windows, claim)
	}
	m.view.SetWindows(windows)
}

// usedSpares returns how many spares a reservation's failed nodes have used up. Without that, a job that has given up its
// nodes could find too few beside the spares. A spare is kept for as long as a job may still take it in a restart in place.
func usedSpares(v *fsm.View, reservation string, failed []uint32) (used uint32) {
	for a := range v.LiveAttempts() {
		isAboutToRestart := a.EndTime != nil && (a.KeepUntil != nil || a.Diagnosis.GetDeadline() != nil)
		if isAboutToRestart && a.Reservation == reservation {
			return 0
		}
	}
	for _, number := range failed {
		hasRunningJob := false
		for a := range v.NodeAttempts(number) {
			hasRunningJob = hasRunningJob || a.EndTime == nil
		}
		if !hasRunningJob {
			used++
		}
	}
	return used
}
