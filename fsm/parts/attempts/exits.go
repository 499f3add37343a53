package attempts

import (
	"cmp"
	"slices"
	"sort"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// TakeExits takes in how the tasks of a step ended on one node: of exactly the ranks that the node has. What it says of other ranks is refused;
// a rank that it does not speak of, though its end was not ordered, counts as failed. It returns the node's own exits.
func (m *Manager) TakeExits(step *apiv1.Step, node uint32, reported []*apiv1.TaskExit) ([]*apiv1.TaskExit, *apiv1.ErrorDetail) {
	ranges := slices.Clone(reported)
	slices.SortStableFunc(ranges, func(a, b *apiv1.TaskExit) int { return cmp.Compare(a.FirstRank, b.FirstRank) })
	ranks := shape.Ranks(step, node)
	var own []*apiv1.TaskExit
	var said, known uint64
	for _, x := range reported {
		said += uint64(x.Count)
	}
	at := 0
	for _, rank := range ranks {
		for at < len(ranges) && uint64(ranges[at].FirstRank)+uint64(ranges[at].Count) <= uint64(rank) {
			at++
		}
		var x *apiv1.TaskExit
		switch {
		case at < len(ranges) && ranges[at].FirstRank <= rank:
			x = ranges[at]
			known++
		case step.Ending:
			continue // its tasks may never have begun
		default:
			x = &apiv1.TaskExit{Code: 1}
		}
		own = append(own, &apiv1.TaskExit{
			FirstRank: rank, Count: 1, Code: x.Code, Signal: x.Signal, LaunchError: x.LaunchError, OutOfMemory: x.OutOfMemory,
			EndedBySupervisor: x.EndedBySupervisor,
		})
	}
	own = MergeExits(nil, own)
	step.Exits = mergeExitsIn(&m.drafts.exits, step.Exits, own)
	name, subject := m.State.Node(node).Spec.Name, records.StepSubject(step.JobId, step.Id)
	switch {
	case said > known:
		return own, txn.Refuse("REPORT_MALFORMED", subject, "node %s reports %d exits for the %d tasks of the step that it has; the others are not its own",
			name, said, len(ranks))
	case known < uint64(len(ranks)) && !step.Ending:
		step.EndSentence = cmp.Or(step.EndSentence, "node "+name+" did not report how all of its tasks ended")
		return own, txn.Refuse("REPORT_MALFORMED", subject, "node %s reports %d exits and has %d tasks of the step", name, known, len(ranks))
	default:
		return own, nil
	}
}

// MergeExits adds ranges of exits to the result of an earlier call. It looks only at their neighbours, because the nodes of a wide step
// report in any order and leave many gaps meanwhile.
func MergeExits(known, more []*apiv1.TaskExit) []*apiv1.TaskExit {
	return mergeExitsIn(new(draft[*apiv1.TaskExit]), known, more)
}

func mergeExitsIn(d *draft[*apiv1.TaskExit], known, more []*apiv1.TaskExit) []*apiv1.TaskExit {
	if len(more) == 0 {
		return known
	}
	firstAfter := func(x *apiv1.TaskExit) int {
		return sort.Search(len(known), func(i int) bool { return known[i].FirstRank > x.FirstRank })
	}
	from := max(firstAfter(slices.MinFunc(more, compareFirstRanks))-1, 0)
	to := min(firstAfter(slices.MaxFunc(more, compareFirstRanks))+1, len(known))
	return d.replace(known, from, to, FoldExits(slices.Concat(known[from:to], more))...)
}

func compareFirstRanks(a, b *apiv1.TaskExit) int { return cmp.Compare(a.FirstRank, b.FirstRank) }

// FoldExits sorts ranges of exits in place, and returns them with the neighbours folded that ended in the same way.
func FoldExits(all []*apiv1.TaskExit) []*apiv1.TaskExit {
	slices.SortStableFunc(all, compareFirstRanks)
	var merged []*apiv1.TaskExit
	for _, x := range all {
		if n := len(merged); n > 0 && follows(merged[n-1], x) {
			last := merged[n-1]
			merged[n-1] = &apiv1.TaskExit{
				FirstRank: last.FirstRank, Count: last.Count + x.Count, Code: x.Code, Signal: x.Signal,
				LaunchError: x.LaunchError, OutOfMemory: x.OutOfMemory, EndedBySupervisor: x.EndedBySupervisor,
			}
			continue
		}
		merged = append(merged, x)
	}
	return merged
}

func follows(a, b *apiv1.TaskExit) bool {
	return a.FirstRank+a.Count == b.FirstRank && a.Code == b.Code && a.Signal == b.Signal && a.LaunchError == b.LaunchError &&
		a.OutOfMemory == b.OutOfMemory && a.EndedBySupervisor == b.EndedBySupervisor
}
