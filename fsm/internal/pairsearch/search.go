package pairsearch

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// maxRounds has room for the three rounds that an odd number of nodes needs, and for two without a result.
	maxRounds = 5
	// answerS is what a node may take beyond the check: to get its order, kill the check and report.
	answerS = 60
)

// Open returns a search among the nodes of an attempt.
func Open(a *apiv1.Attempt) *apiv1.PairSearch {
	s := &apiv1.PairSearch{Unanswered: records.NodesOf(a.Placement)}
	for _, node := range s.Unanswered {
		s.Members = append(s.Members, &apiv1.PairSearch_Member{Node: node})
	}
	return s
}

// Awaits reports whether a search, which may be nil, takes a node's answer.
func Awaits(s *apiv1.PairSearch, node uint32, answer *apiv1.PairAnswer) bool {
	isWellFormed := len(answer.Message) <= bounds.MaxNameBytes
	return isWellFormed && answer.Round == s.GetRound() && slices.Contains(s.GetUnanswered(), node)
}

// WithAnswer returns a copy of a search with an answer that it awaits.
func WithAnswer(s *apiv1.PairSearch, node uint32, answer *apiv1.PairAnswer) *apiv1.PairSearch {
	next := copySearch(s)
	next.Unanswered = slices.DeleteFunc(next.Unanswered, func(n uint32) bool { return n == node })
	i := slices.IndexFunc(s.Members, func(m *apiv1.PairSearch_Member) bool { return m.Node == node })
	next.Members[i] = &apiv1.PairSearch_Member{Node: node, Answer: answer}
	return next
}

// Among returns a copy of a search without the nodes that have left it. An agent of an older release confirms its
// cleanup instead of answering.
func Among(s *apiv1.PairSearch, isPresent map[uint32]bool) *apiv1.PairSearch {
	next := copySearch(s)
	next.Unanswered = slices.DeleteFunc(next.Unanswered, func(n uint32) bool { return !isPresent[n] })
	next.Members = slices.DeleteFunc(next.Members, func(m *apiv1.PairSearch_Member) bool { return !isPresent[m.Node] })
	return next
}

// copySearch shares the elements, which never change: a wide job's search is copied for each answer.
func copySearch(s *apiv1.PairSearch) *apiv1.PairSearch {
	return &apiv1.PairSearch{
		Round: s.Round, Running: s.Running, Finished: s.Finished,
		Members: slices.Clone(s.Members), Unanswered: slices.Clone(s.Unanswered),
	}
}

// Advance closes the current round with the answers at hand. It returns the search in its next round, or else nil and
// the evidence.
func Advance(v *state.View, s *apiv1.PairSearch) (*apiv1.PairSearch, []*apiv1.Evidence) {
	if s.Round == 0 && len(s.Unanswered) > 0 {
		return nil, Interrupted("not every node finished its cleanup in time")
	}
	if len(s.Members) < 2 {
		return nil, Interrupted("fewer than two agents took part; upgrade the agents")
	}
	var nodes []uint32
	answers := map[uint32]*apiv1.PairAnswer{}
	for _, m := range s.Members {
		nodes = append(nodes, m.Node)
		answers[m.Node] = m.Answer
	}
	found := findings{nodes: nodes, tests: slices.Concat(s.Finished, judgeRound(v, s, answers))}
	pairs, culprits := found.plan(s.Round)
	if len(pairs) == 0 || s.Round == maxRounds {
		return nil, found.toEvidence(v, culprits)
	}
	next := &apiv1.PairSearch{Round: s.Round + 1, Members: s.Members, Finished: found.tests}
	for _, p := range pairs {
		next.Running = append(next.Running, &apiv1.PairSearch_Test{First: p[0], Second: p[1], Port: answers[p[0]].GetPort()})
		next.Unanswered = append(next.Unanswered, p[0], p[1])
	}
	return next, nil
}

// Interrupted is the evidence of a search that ends early for a reason.
func Interrupted(reason string) []*apiv1.Evidence {
	return summarize("the test of its nodes in pairs was stopped, because %s", reason)
}

// Deadline returns when every sound node has done its part in a round that begins now. If s is nil the search is over,
// and that part is to confirm the cleanup, for which a node may still have to run its own checks.
func Deadline(v *state.View, s *apiv1.PairSearch, d *apiv1.Diagnosis) *timestamppb.Timestamp {
	deadline := proto.CloneOf(v.Now())
	deadline.Seconds += answerS
	if s != nil {
		_, timeoutS := diagnosis.PairCheck(v.Settings())
		deadline.Seconds += timeoutS
	} else if records.Later(d.Deadline, deadline) {
		return d.Deadline
	}
	return deadline
}
