package dropped

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// maxRanges bounds the record of one type, which is stored again with each event.
const maxRanges = 32

// Add returns the record with one more event, and leaves known as it is. job is 0 if the event is about none.
func Add(known []*apiv1.DroppedEvents, eventType string, job uint32) []*apiv1.DroppedEvents {
	at, isKnown := slices.BinarySearchFunc(known, eventType, func(d *apiv1.DroppedEvents, t string) int { return cmp.Compare(d.Type, t) })
	all := slices.Clone(known)
	if !isKnown {
		all = slices.Insert(all, at, nil)
	}
	all[at] = &apiv1.DroppedEvents{Type: eventType, Count: all[at].GetCount() + 1, Jobs: addJob(all[at].GetJobs(), job)}
	return all
}

func addJob(known []*apiv1.JobIdRange, job uint32) []*apiv1.JobIdRange {
	at, _ := slices.BinarySearchFunc(known, job, func(r *apiv1.JobIdRange, id uint32) int { return cmp.Compare(r.Last, id) })
	if isKnown := at < len(known) && known[at].First <= job; isKnown || job == 0 {
		return known
	}
	ranges := slices.Insert(slices.Clone(known), at, &apiv1.JobIdRange{First: job, Last: job})
	for len(ranges) > 1 {
		gapBefore := func(i int) uint32 { return ranges[i].First - ranges[i-1].Last - 1 }
		closest := 1
		for i := 2; i < len(ranges); i++ {
			if gapBefore(i) < gapBefore(closest) {
				closest = i
			}
		}
		if gapBefore(closest) > 0 && len(ranges) <= maxRanges {
			break
		}
		ranges = slices.Replace(ranges, closest-1, closest+1, &apiv1.JobIdRange{First: ranges[closest-1].First, Last: ranges[closest].Last})
	}
	return ranges
}

// Describe words a record, as in "3 job.started (jobs 4-5,9), 1 node.down".
func Describe(all []*apiv1.DroppedEvents) string {
	var parts []string
	for _, d := range all {
		var ranges []string
		for _, r := range d.Jobs {
			if r.First == r.Last {
				ranges = append(ranges, fmt.Sprint(r.First))
			} else {
				ranges = append(ranges, fmt.Sprintf("%d-%d", r.First, r.Last))
			}
		}
		part := fmt.Sprintf("%d %s", d.Count, d.Type)
		if len(ranges) > 0 {
			part += " (jobs " + strings.Join(ranges, ",") + ")"
		}
		parts = append(parts, part)
	}
	return strings.Join(parts, ", ")
}
