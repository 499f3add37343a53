package fsm

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/pairsearch"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file stores what package pairsearch decides.

// openPairSearch returns the search for an attempt that has just ended; nil if its diagnosis calls for none.
func openPairSearch(v *View, a *apiv1.Attempt) *apiv1.PairSearch {
	check, _ := diagnosis.PairCheck(v.Settings())
	if check == nil || !diagnosis.IsOpen(a.Diagnosis) || !diagnosis.CallsForPairSearch(v, a, caseOf(v, a, a.Diagnosis)) {
		return nil
	}
	return pairsearch.Open(a)
}

// takePairAnswer records a node's answer to the search of an attempt, which may be nil.
func (m *Machine) takePairAnswer(a *apiv1.Attempt, node uint32, answer *apiv1.PairAnswer) {
	if !pairsearch.Awaits(a.GetPairSearch(), node, answer) {
		return
	}
	a = m.changeAttempt(a, func(a *apiv1.Attempt) { a.PairSearch = pairsearch.WithAnswer(a.PairSearch, node, answer) })
	m.s.Touch(node)
	if len(a.PairSearch.Unanswered) == 0 {
		m.dueForReview = append(m.dueForReview, state.PackAttempt(a.JobId, a.Number))
	}
}

// reviewPairSearch begins the next round of an attempt's search, or ends the search, if either is due. It returns the
// attempt, which may be nil.
func (m *Machine) reviewPairSearch(a *apiv1.Attempt, enforcesDeadlines bool) *apiv1.Attempt {
	if a.GetPairSearch() == nil {
		return a
	}
	search := pairsearch.Among(a.PairSearch, setOf(a.Unaccounted))
	isOverdue := enforcesDeadlines && !records.Later(a.Diagnosis.Deadline, m.now())
	var found []*apiv1.Evidence
	switch {
	case hasFailedMember(&m.s.View, a):
		search, found = nil, pairsearch.Interrupted("a node has failed in another way")
	case len(search.Unanswered) == 0 || isOverdue:
		search, found = pairsearch.Advance(&m.s.View, search)
	default:
		return m.changeAttempt(a, func(a *apiv1.Attempt) { a.PairSearch = search })
	}
	d := diagnosis.With(a.Diagnosis, found...)
	d.Deadline = pairsearch.Deadline(&m.s.View, search, d)
	m.touchAttempt(a)
	return m.changeAttempt(a, func(a *apiv1.Attempt) {
		a.PairSearch, a.Diagnosis = search, d
		if a.KeepUntil != nil { // The time for which the job keeps its nodes counts from the deadline.
			m.recordFollowUp(a, followUp{diagnosis: d})
		}
	})
}

// hasFailedMember reports whether a node of a search is down or has failed its own checks, which explains the hang.
func hasFailedMember(v *View, a *apiv1.Attempt) bool {
	hasGoneDown := func(e *apiv1.Evidence) bool { return e.Kind == apiv1.Evidence_KIND_NODE_FAILED }
	if slices.ContainsFunc(a.Diagnosis.Evidence, hasGoneDown) {
		return true
	}
	return slices.ContainsFunc(a.PairSearch.Members, func(member *apiv1.PairSearch_Member) bool {
		n := v.Node(member.Node)
		if n.GetState() != nodeUp {
			return true
		}
		if len(n.Conditions) == 0 { // This saves looking for each node of a wide job in its placement.
			return false
		}
		h, index := holding(a, member.Node)
		return index >= 0 && diagnosis.OfConditions(n, h.cpus, h.gpus) != nil
	})
}

// dropPairSearch lets the nodes confirm their cleanup. next is the copy of an attempt whose diagnosis is being closed.
func (m *Machine) dropPairSearch(next *apiv1.Attempt) {
	if next.PairSearch != nil {
		next.PairSearch = nil
		m.touchAttempt(next)
	}
}
