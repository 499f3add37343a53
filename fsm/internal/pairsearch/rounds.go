package pairsearch

import (
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file turns the answers of a round into the results of its tests.

const (
	passed  = apiv1.PairAnswer_RESULT_PASSED
	failed  = apiv1.PairAnswer_RESULT_FAILED
	unknown = apiv1.PairAnswer_RESULT_UNKNOWN

	// maxStartGap is how long a check may be expected to wait for its partner. Orders arrive further apart only when
	// the controllers fail over, or are out of a node's reach.
	maxStartGap = 10 * time.Second
)

// judgeRound returns the running tests with their results. answers has the latest one of each node.
func judgeRound(v *state.View, s *apiv1.PairSearch, answers map[uint32]*apiv1.PairAnswer) (tests []*apiv1.PairSearch_Test) {
	for _, running := range s.Running {
		test := &apiv1.PairSearch_Test{First: running.First, Second: running.Second}
		test.Result, test.Message = judgeTest(v, s.Round, test, answers)
		tests = append(tests, test)
	}
	isGood := findings{tests: s.Finished}.goodNodes()
	hasControlFailed := slices.ContainsFunc(tests, func(t *apiv1.PairSearch_Test) bool {
		return t.Result == failed && isGood[t.First] && isGood[t.Second]
	})
	for _, test := range tests {
		if hasControlFailed && test.Result == failed {
			test.Result, test.Message = unknown, "a pair that had passed before failed too"
		}
	}
	return tests
}

func judgeTest(v *state.View, round uint32, test *apiv1.PairSearch_Test, answers map[uint32]*apiv1.PairAnswer) (
	result apiv1.PairAnswer_Result, message string,
) {
	result = passed
	for _, node := range []uint32{test.Second, test.First} { // The first node is the suspect, so its message prevails.
		switch answer := answers[node]; {
		case answer.GetRound() != round:
			return unknown, nameOf(v, node) + " did not answer"
		case answer.Result == failed:
			result, message = failed, fmt.Sprintf("on %s: %s", nameOf(v, node), answer.Message)
		case answer.Result != passed:
			return unknown, fmt.Sprintf("on %s: %s", nameOf(v, node), answer.Message)
		}
	}
	_, timeoutS := diagnosis.PairCheck(v.Settings())
	gap := answers[test.First].StartTime.AsTime().Sub(answers[test.Second].StartTime.AsTime()).Abs()
	if result == failed && gap > min(maxStartGap, time.Duration(timeoutS)*time.Second/2) {
		return unknown, "the two nodes did not start it together"
	}
	return result, message
}

func nameOf(v *state.View, node uint32) string { return v.Node(node).GetSpec().GetName() }
