package silence

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	working = apiv1.WorkSigns_VERDICT_WORKING
	still   = apiv1.WorkSigns_VERDICT_STILL
)

// maxTrainingSteps is the protocol's bound on a sum.
const maxTrainingSteps = 256

// AddWork returns a sum, which is nil at first, with the answer of one more node. An attempt works if one node does, and
// stands still only if all do. answer is nil from an agent of an older release.
func AddWork(sum *apiv1.WorkSigns, node string, answer *apiv1.WorkSigns) *apiv1.WorkSigns {
	if answer == nil {
		answer = &apiv1.WorkSigns{Message: "its agent is too old to measure that"}
	}
	next := &apiv1.WorkSigns{
		Verdict:             sum.GetVerdict(),
		Message:             sum.GetMessage(),
		HasLiveTrainers:     sum.GetHasLiveTrainers() || answer.HasLiveTrainers,
		HasExitedTrainers:   sum.GetHasExitedTrainers() || answer.HasExitedTrainers,
		NodesWithoutStorage: sum.GetNodesWithoutStorage() + min(answer.NodesWithoutStorage, 1),
		ShowsError:          sum.GetShowsError() || answer.ShowsError,
		ExcuseMessage:       sum.GetExcuseMessage(),

		OffersCollectiveCounts: sum.GetOffersCollectiveCounts() || answer.OffersCollectiveCounts,

		TrainingSteps:             joinSteps(sum.GetTrainingSteps(), answer.TrainingSteps),
		HasFinishedScriptTraining: sum.GetHasFinishedScriptTraining() || answer.HasFinishedScriptTraining,
	}
	if len(answer.ExcuseMessage) <= bounds.MaxNameBytes {
		next.ExcuseMessage = cmp.Or(next.ExcuseMessage, answer.ExcuseMessage)
	}
	isFirstToWork := answer.Verdict == working && sum.GetVerdict() != working
	if sum == nil || sum.Verdict == still || isFirstToWork {
		next.Verdict, next.Message = answer.Verdict, ""
		if answer.Message != "" && len(answer.Message) <= bounds.MaxNameBytes {
			next.Message = fmt.Sprintf("node %s: %s", node, answer.Message)
		}
	}
	if next.Verdict == still {
		next.StillS = answer.StillS
		if sum != nil {
			next.StillS = min(sum.StillS, answer.StillS)
		}
	}
	return next
}

// joinSteps keeps the newest ids of two lists.
func joinSteps(a, b []uint32) []uint32 {
	all := slices.Concat(a, b)
	slices.Sort(all)
	all = slices.Compact(all)
	return all[max(0, len(all)-maxTrainingSteps):]
}

// describeObstacle says why an inspection shows nothing about the job; empty if it does. A few nodes without storage
// are no obstacle, because a restart moves the job off them.
func (i Inspection) describeObstacle() string {
	switch withoutStorage := int(i.Work.GetNodesWithoutStorage()); {
	case i.Unanswered > 0:
		return fmt.Sprintf("%d of %d nodes do not answer", i.Unanswered, i.Nodes)
	case 2*withoutStorage >= i.Nodes:
		return fmt.Sprintf("%d of %d nodes cannot reach its storage", withoutStorage, i.Nodes)
	}
	return ""
}
