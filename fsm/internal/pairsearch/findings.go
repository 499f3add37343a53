package pairsearch

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// findings are the finished tests of some nodes, oldest first.
type findings struct {
	nodes []uint32
	tests []*apiv1.PairSearch_Test
}

func (f findings) pairsThat(result apiv1.PairAnswer_Result) (pairs [][2]uint32) {
	for _, t := range f.tests {
		if t.Result == result {
			pairs = append(pairs, [2]uint32{t.First, t.Second})
		}
	}
	return pairs
}

// goodNodes returns a set that is only looked up.
func (f findings) goodNodes() map[uint32]bool {
	isGood := map[uint32]bool{}
	for _, p := range f.pairsThat(passed) {
		isGood[p[0]], isGood[p[1]] = true, true
	}
	return isGood
}

// haveMostPairsFailed shows a broken check, or a fault of something that the nodes share. It looks at one round's worth
// of results, because later pairs are chosen for being likely to fail.
func (f findings) haveMostPairsFailed() bool {
	known := slices.DeleteFunc(slices.Clone(f.tests), func(t *apiv1.PairSearch_Test) bool { return t.Result == unknown })
	first := findings{tests: known[:min(len(known), len(f.nodes)/2)]}
	return len(first.pairsThat(failed)) > max(1, len(first.pairsThat(passed)))
}

// plan returns the pairs that follow on a round, and the culprits so far.
func (f findings) plan(round uint32) (pairs [][2]uint32, culprits []uint32) {
	if f.haveMostPairsFailed() {
		return nil, nil
	}
	pairs, culprits = recovery.PlanPairTests(f.nodes, f.pairsThat(passed), f.pairsThat(failed), int(round))
	if areFew := 2*len(culprits) < len(f.nodes); !areFew {
		return nil, nil
	}
	return f.withControl(pairs), culprits
}

// withControl adds a pair of good nodes to a round, if two are idle. Should the whole fabric fail during that round,
// the control fails too, and the sound partners of the first round are not blamed.
func (f findings) withControl(pairs [][2]uint32) [][2]uint32 {
	isIdle := f.goodNodes()
	for _, p := range pairs {
		isIdle[p[1]] = false
	}
	idle := slices.DeleteFunc(slices.Clone(f.nodes), func(n uint32) bool { return !isIdle[n] })
	if len(pairs) == 0 || len(idle) < 2 {
		return pairs
	}
	return append(pairs, [2]uint32{idle[0], idle[1]})
}

// toEvidence returns a summary, and an entry for each culprit.
func (f findings) toEvidence(v *state.View, culprits []uint32) []*apiv1.Evidence {
	if len(culprits) == 0 {
		return f.explainNoCulprit(v)
	}
	evidence := summarize("%d nodes were tested in pairs, and %s failed with two partners", len(f.nodes), foldNames(v, culprits))
	for _, node := range culprits {
		evidence = append(evidence, &apiv1.Evidence{
			Kind: apiv1.Evidence_KIND_FAILED_PAIRS, Node: nameOf(v, node), Message: f.describeCulprit(v, node),
		})
	}
	return evidence
}

func (f findings) describeCulprit(v *state.View, node uint32) string {
	var partners []string
	var lastMessage string
	for _, t := range f.tests {
		pair := []uint32{t.First, t.Second}
		if rank := slices.Index(pair, node); rank >= 0 && t.Result == failed {
			partners, lastMessage = append(partners, nameOf(v, pair[1-rank])), t.Message
		}
	}
	return fmt.Sprintf("node %s failed the pair check with %s (%s)", nameOf(v, node), strings.Join(partners, " and with "), lastMessage)
}

func (f findings) explainNoCulprit(v *state.View) []*apiv1.Evidence {
	isGood := f.goodNodes()
	doubtful := slices.DeleteFunc(slices.Clone(f.nodes), func(n uint32) bool { return isGood[n] })
	var lastMessage string
	for _, t := range f.tests {
		if t.Result != passed {
			lastMessage = t.Message
		}
	}
	switch failures := f.pairsThat(failed); {
	case f.haveMostPairsFailed():
		return summarize("most pairs of its nodes failed the pair check (%s), which points to the network or the check itself", lastMessage)
	case len(doubtful) > 0:
		return summarize("%s did not pass the pair check (%s), but no culprit could be singled out", foldNames(v, doubtful), lastMessage)
	case len(failures) > 0:
		return summarize("%s failed the pair check together, but passed with other partners", foldNames(v, failures[0][:]))
	}
	return summarize("%d nodes were tested in pairs, and all passed", len(f.nodes))
}

func summarize(format string, args ...any) []*apiv1.Evidence {
	return []*apiv1.Evidence{{Kind: apiv1.Evidence_KIND_PAIR_SEARCH, Message: fmt.Sprintf(format, args...)}}
}

func foldNames(v *state.View, nodes []uint32) string {
	names := make([]string, len(nodes))
	for i, node := range nodes {
		names[i] = nameOf(v, node)
	}
	notation.Sort(names)
	return notation.Fold(names)
}
