package desired

import (
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// orderPairTest returns a node's part in the current round of a search; nil if there is no search.
func orderPairTest(view desiredView, search *apiv1.PairSearch, number uint32, known *Gangs) *nodev1.DesiredPairTest {
	if search == nil {
		return nil
	}
	if !known.contains(search.Unanswered, number) {
		return &nodev1.DesiredPairTest{}
	}
	order := &nodev1.DesiredPairTest{WantsAnswer: true, Round: search.Round}
	for _, test := range search.Running {
		if rank := slices.Index([]uint32{test.First, test.Second}, number); rank >= 0 {
			first, second := view.Node(test.First).GetSpec(), view.Node(test.Second).GetSpec()
			order.Nodes, order.Rank = []string{first.GetName(), second.GetName()}, uint32(rank)
			order.MasterAddress, order.MasterPort = first.GetTaskAddress(), test.Port
		}
	}
	return order
}
