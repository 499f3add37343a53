// Package hangs merges what the nodes of a hung attempt report, and finds the nodes that the others wait for.
//
// Invariant: a report has a bounded size, apart from one number for each node while it is open. Its functions return new reports, and
// change no state.
package hangs

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

const (
	// answerS is how long the tasks outlive their hang at most. An agent gives up on its stacks after two thirds of it.
	answerS = 30
	// These are the bounds of the protocol.
	maxRanks, maxStacks = 16, 8
	// maxOpenGroups allows for the stages of a pipeline, which wait in different places. maxGroups are kept in the end.
	maxOpenGroups, maxGroups = 64, 6
	// maxSuspects: more odd nodes than this show a trait of the program, not a fault of theirs.
	maxSuspects = 4
)

// IsOpen reports whether a report, which may be nil, still waits for nodes.
func IsOpen(h *apiv1.HangReport) bool { return h.GetDeadline() != nil }

// Open begins the report that follows on before, which may be nil.
func Open(v *state.View, before *apiv1.HangReport, step *uint32, nodes []uint32, message string) *apiv1.HangReport {
	return &apiv1.HangReport{
		Deadline: &timestamppb.Timestamp{Seconds: v.Now().Seconds + answerS, Nanos: v.Now().Nanos},
		Number:   before.GetNumber() + 1, StepId: step, Unanswered: nodes, Message: message,
	}
}

func shallowCopy(h *apiv1.HangReport) *apiv1.HangReport {
	return &apiv1.HangReport{
		Deadline: h.Deadline, Number: h.Number, StepId: h.StepId, Unanswered: h.Unanswered, Message: h.Message, LastTime: h.LastTime,
		HighestStep: h.HighestStep, Behind: h.Behind, Groups: h.Groups, NoStacksMessage: h.NoStacksMessage, Lags: h.Lags,
	}
}

func isWellFormed(part *logv1.HangInspected) bool {
	isBadStack := func(s *apiv1.Stack) bool { return len(s.Frames) > bounds.MaxNameBytes || len(s.Ranks) > maxRanks }
	isBadRank := func(r *apiv1.RankProgress) bool { return r.Time.CheckValid() != nil }
	return len(part.Ranks) <= maxRanks && len(part.Stacks) <= maxStacks && len(part.NoStacksMessage) <= bounds.MaxNameBytes &&
		(part.LastTime == nil || part.LastTime.CheckValid() == nil) &&
		!slices.ContainsFunc(part.Stacks, isBadStack) && !slices.ContainsFunc(part.Ranks, isBadRank)
}

// Merge adds a node's part to an open report. A malformed part counts as an answer without content.
func Merge(h *apiv1.HangReport, n *apiv1.Node, part *logv1.HangInspected) *apiv1.HangReport {
	next := shallowCopy(h)
	next.Unanswered = slices.DeleteFunc(slices.Clone(h.Unanswered), func(number uint32) bool { return number == n.Number })
	if !isWellFormed(part) {
		return next
	}
	if records.Later(part.LastTime, next.LastTime) {
		next.LastTime = part.LastTime
	}
	next.HighestStep = max(next.HighestStep, part.HighestStep)
	next.Behind = slices.Clone(h.Behind)
	for _, r := range part.Ranks {
		next.Behind = append(next.Behind, &apiv1.RankProgress{Rank: r.Rank, Node: n.Spec.Name, Step: r.Step, Time: r.Time})
	}
	slices.SortStableFunc(next.Behind, func(a, b *apiv1.RankProgress) int {
		return cmp.Or(cmp.Compare(a.Step, b.Step), cmp.Compare(a.Rank, b.Rank))
	})
	next.Behind = next.Behind[:min(len(next.Behind), maxRanks)]
	next.Lags = addLag(h.Lags, n.Spec.Name, part.Lag)
	if len(part.Stacks) > 0 {
		next.Groups = addToGroup(h.Groups, n.Number, part.Stacks)
	} else if h.NoStacksMessage == "" && part.NoStacksMessage != "" {
		next.NoStacksMessage = fmt.Sprintf("node %s: %s", n.Spec.Name, part.NoStacksMessage)
	}
	return next
}

func addToGroup(old []*apiv1.StackGroup, node uint32, stacks []*apiv1.Stack) []*apiv1.StackGroup {
	groups := slices.Clone(old)
	isSame := func(a, b *apiv1.Stack) bool { return a.Frames == b.Frames && a.Processes == b.Processes }
	i := slices.IndexFunc(groups, func(g *apiv1.StackGroup) bool { return slices.EqualFunc(g.Stacks, stacks, isSame) })
	switch {
	case i >= 0:
		groups[i] = &apiv1.StackGroup{Nodes: append(slices.Clone(groups[i].Nodes), node), Stacks: groups[i].Stacks}
	case len(groups) < maxOpenGroups:
		groups = append(groups, &apiv1.StackGroup{Nodes: []uint32{node}, Stacks: stacks})
	}
	return groups
}

// Complete closes a report with the answers at hand. It returns one that is nil or closed as it is.
func Complete(v *state.View, h *apiv1.HangReport) *apiv1.HangReport {
	if !IsOpen(h) {
		return h
	}
	next := shallowCopy(h)
	next.Deadline, next.Groups = nil, nil
	next.Behind = slices.DeleteFunc(slices.Clone(h.Behind), func(r *apiv1.RankProgress) bool { return r.Step >= h.HighestStep })
	groups := slices.Clone(h.Groups)
	slices.SortStableFunc(groups, func(a, b *apiv1.StackGroup) int { return len(b.Nodes) - len(a.Nodes) })
	odd := findOddGroups(groups)
	for _, g := range groups {
		isOdd := slices.Contains(odd, g)
		if !isOdd && len(next.Groups) >= maxGroups-len(odd) {
			continue
		}
		names := make([]string, len(g.Nodes))
		for i, number := range g.Nodes {
			names[i] = v.Node(number).Spec.Name
		}
		notation.Sort(names)
		next.Groups = append(next.Groups, &apiv1.StackGroup{NodeList: notation.Fold(names), Stacks: g.Stacks, IsOdd: isOdd})
	}
	return next
}

// findOddGroups takes groups by falling size. A further process does not make a node odd, because rank 0 often has one. A process
// that is missing from where most nodes have it does. Groups of several small sizes, such as the ends of a pipeline beside one
// stalled node, are told apart by taking the smallest.
func findOddGroups(groups []*apiv1.StackGroup) (odd []*apiv1.StackGroup) {
	nodes := 0
	for _, g := range groups {
		nodes += len(g.Nodes)
	}
	oddNodes := 0
	for _, g := range slices.Backward(groups) {
		isSmallest := len(odd) == 0 || len(g.Nodes) == len(odd[0].Nodes)
		if isSmallest && lacksStackOf(g, groups[0]) {
			odd, oddNodes = append(odd, g), oddNodes+len(g.Nodes)
		}
	}
	if !areFew(oddNodes, nodes) {
		return nil
	}
	return odd
}

func areFew(some, nodes int) bool { return nodes >= 3 && some <= min(maxSuspects, max(1, nodes/4)) }

func lacksStackOf(g, usual *apiv1.StackGroup) bool {
	return slices.ContainsFunc(usual.Stacks, func(want *apiv1.Stack) bool {
		return !slices.ContainsFunc(g.Stacks, func(has *apiv1.Stack) bool { return has.Frames == want.Frames && has.Processes >= want.Processes })
	})
}

// Evidence returns the nodes of a complete report that have stalled first: those with odd stacks, or else the few
// that NCCL waits for, or else the few that are behind. NCCL counts launches on the CPU, so it can name a sound rank.
// Stacks are the job's data, so the messages do not quote them.
func Evidence(v *state.View, h *apiv1.HangReport, nodes int) (found []*apiv1.Evidence) {
	stacksDecide := v.Level() >= level.LateCollectiveCounts && slices.ContainsFunc(h.GetGroups(), (*apiv1.StackGroup).GetIsOdd)
	if lagging := findLaggingNodes(h.GetLags(), nodes); len(lagging) > 0 && !stacksDecide {
		return lagging
	}
	add := func(node, message string) {
		if !slices.ContainsFunc(found, func(e *apiv1.Evidence) bool { return e.Node == node }) {
			found = append(found, &apiv1.Evidence{Kind: apiv1.Evidence_KIND_STALLED_FIRST, Node: node, Message: message})
		}
	}
	for _, g := range h.GetGroups() {
		if !g.IsOdd {
			continue
		}
		names, _ := notation.Expand(g.NodeList) // Complete has folded them.
		for _, name := range names {
			add(name, fmt.Sprintf("node %s did not wait where most nodes did", name))
		}
	}
	if len(found) > 0 || len(h.GetBehind()) == maxRanks { // A full list may leave nodes out.
		return found
	}
	for _, r := range h.GetBehind() {
		add(r.Node, fmt.Sprintf("rank %d on node %s was behind, at step %d of %d", r.Rank, r.Node, r.Step, h.HighestStep))
	}
	if isAlone := len(found) == 1 && nodes > 1; !isAlone && !areFew(len(found), nodes) {
		return nil
	}
	return found
}
