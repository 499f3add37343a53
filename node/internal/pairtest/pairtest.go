package pairtest

import (
	"context"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// pollInterval is short beside the time for which a check waits for its partner. Searches are too rare to earn a signal.
const pollInterval = 100 * time.Millisecond

// Member is a node in the search of one attempt.
type Member struct {
	// Order returns the attempt's latest order; nil if it has none.
	Order func() *nodev1.DesiredAttempt
	// Check runs the test that an order names, and returns soon after its context has ended.
	Check func(context.Context, *nodev1.DesiredAttempt) *apiv1.PairAnswer
	// Report sends an answer.
	Report func(*apiv1.PairAnswer)
}

// TakePart returns when the search is over or ctx has ended, and at once if there is no search.
func (m Member) TakePart(ctx context.Context) {
	var last *apiv1.PairAnswer
	hasJustJoined := true
	for order := m.Order(); order.GetPairTest() != nil; order = m.Order() {
		test := order.PairTest
		if isNew := last == nil || last.Round != test.Round; isNew && test.WantsAnswer {
			last = m.answer(ctx, order, hasJustJoined)
			last.Round = test.Round
			m.Report(last)
		}
		hasJustJoined = false
		if !wake.Sleep(ctx, pollInterval) {
			return
		}
	}
}

// answer stops the check when its round is over, as after a cancellation of the job.
func (m Member) answer(ctx context.Context, order *nodev1.DesiredAttempt, hasJustJoined bool) *apiv1.PairAnswer {
	round := order.PairTest.Round
	if round == 0 {
		return &apiv1.PairAnswer{}
	}
	if hasJustJoined {
		return &apiv1.PairAnswer{Result: apiv1.PairAnswer_RESULT_UNKNOWN, Message: "the agent has restarted"}
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	result := make(chan *apiv1.PairAnswer)
	go func() { result <- m.Check(ctx, order) }()
	for {
		select {
		case answer := <-result:
			return answer
		case <-time.After(pollInterval):
			if m.Order().GetPairTest().GetRound() != round {
				stop()
			}
		}
	}
}
