package failures

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/pairsearch"
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file stores what package pairsearch decides.

// OpenPairSearch returns the search for an attempt that has just ended; nil if its diagnosis calls for none.
func (m *Manager) OpenPairSearch(a *apiv1.Attempt) *apiv1.PairSearch {
	v := m.View()
	check, _ := diagnosis.PairCheck(v.Settings())
	if check == nil || !diagnosis.IsOpen(a.Diagnosis) || !diagnosis.CallsForPairSearch(v, a, caseOf(v, a, a.Diagnosis)) {
		return nil
	}
	return pairsearch.Open(a)
}

// TakePairAnswer records a node's answer to the search of an attempt, which may be nil.
func (m *Manager) TakePairAnswer(a *apiv1.Attempt, node uint32, answer *apiv1.PairAnswer) {
	if !pairsearch.Awaits(a.GetPairSearch(), node, answer) {
		return
	}
	a = m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.PairSearch = pairsearch.WithAnswer(a.PairSearch, node, answer) })
	m.State.Touch(node)
	if len(a.PairSearch.Unanswered) == 0 {
		m.QueueReview(a)
	}
}

// reviewPairSearch begins the next round of an attempt's search, or ends the search, if either is due. It returns the
// attempt, which may be nil.
func (m *Manager) reviewPairSearch(a *apiv1.Attempt, enforcesDeadlines bool) *apiv1.Attempt {
	if a.GetPairSearch() == nil {
		return a
	}
	search := pairsearch.Among(a.PairSearch, records.SetOf(a.Unaccounted))
	isOverdue := enforcesDeadlines && !records.Later(a.Diagnosis.Deadline, m.Now())
	var found []*apiv1.Evidence
	switch {
	case hasFailedMember(m.View(), a):
		search, found = nil, pairsearch.Interrupted("a node has failed in another way")
	case len(search.Unanswered) == 0 || isOverdue:
		search, found = pairsearch.Advance(m.View(), search)
	default:
		return m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.PairSearch = search })
	}
	d := diagnosis.With(a.Diagnosis, found...)
	d.Deadline = pairsearch.Deadline(m.View(), search, d)
	m.TouchAttempt(a)
	return m.ChangeAttempt(a, func(a *apiv1.Attempt) {
		a.PairSearch, a.Diagnosis = search, d
		if a.KeepUntil != nil { // The time for which the job keeps its nodes counts from the deadline.
			m.Attempts.RecordFollowUp(a, attempts.FollowUp{Diagnosis: d})
		}
	})
}

// hasFailedMember reports whether a node of a search is down or has failed its own checks, which explains the hang.
func hasFailedMember(v *state.View, a *apiv1.Attempt) bool {
	hasGoneDown := func(e *apiv1.Evidence) bool { return e.Kind == apiv1.Evidence_KIND_NODE_FAILED }
	if slices.ContainsFunc(a.Diagnosis.Evidence, hasGoneDown) {
		return true
	}
	return slices.ContainsFunc(a.PairSearch.Members, func(member *apiv1.PairSearch_Member) bool {
		n := v.Node(member.Node)
		if n.GetState() != records.NodeUp {
			return true
		}
		if len(n.Conditions) == 0 { // This saves looking for each node of a wide job in its placement.
			return false
		}
		h, index := records.HeldOn(a, member.Node)
		return index >= 0 && diagnosis.OfConditions(n, h.CPUs, h.GPUs) != nil
	})
}

// dropPairSearch lets the nodes confirm their cleanup. next is the copy of an attempt whose diagnosis is being closed.
func (m *Manager) dropPairSearch(next *apiv1.Attempt) {
	if next.PairSearch != nil {
		next.PairSearch = nil
		m.TouchAttempt(next)
	}
}
