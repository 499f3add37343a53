package attention

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/textfmt"
	"github.com/muster-hpc/muster/rpc/internal/privacy"
)

// An item shows at most maxItemJobs jobs, and a list at most maxListedJobs. The others are only counted.
const maxItemJobs, maxListedJobs = 5, 50

// groupKey is what the jobs of one item have in common.
type groupKey struct {
	partition string
	kind      apiv1.Intervention_Kind
}

// jobGroup counts the jobs of one item, and keeps the oldest of the caller and of the other users.
type jobGroup struct {
	groupKey
	count       uint32
	own, others []*apiv1.Job
}

// listJobs returns an item for each partition and kind of intervention, whatever the kind is.
func listJobs(view *fsm.View, viewer *privacy.Viewer, caller *apiv1.Principal) []*apiv1.AttentionItem {
	var items []*apiv1.AttentionItem
	room := maxListedJobs
	for _, group := range groupJobs(view, viewer, caller) {
		reason := notation.EnumWord(group.kind)
		verb := "need"
		if group.count == 1 {
			verb = "needs"
		}
		item := &apiv1.AttentionItem{
			Kind: apiv1.AttentionItem_KIND_JOBS, IsFailure: true, Reason: reason, Name: group.partition, Count: group.count,
			Message: fmt.Sprintf("%s in partition %s %s a person (%s)",
				textfmt.Plural(group.count, "job"), group.partition, verb, strings.ReplaceAll(reason, "_", " ")),
		}
		jobs := slices.Concat(group.own, group.others)
		for _, job := range jobs[:min(len(jobs), maxItemJobs, room)] {
			needed := viewer.Job(job).Status.Intervention
			item.Examples = append(item.Examples, &apiv1.AttentionExample{
				JobId: job.Id, Name: job.Spec.Name, User: job.Owner.GetUser(), Message: needed.Message, Since: needed.Time,
			})
		}
		room -= len(item.Examples)
		items = append(items, item)
	}
	return items
}

// groupJobs returns the groups in the order of their oldest jobs.
func groupJobs(view *fsm.View, viewer *privacy.Viewer, caller *apiv1.Principal) []*jobGroup {
	var groups []*jobGroup
	byKey := map[groupKey]*jobGroup{}
	for job := range view.JobsWithIntervention() {
		if !viewer.Sees(job) {
			continue
		}
		key := groupKey{partition: job.Status.Partition, kind: job.Status.Intervention.Kind}
		group := byKey[key]
		if group == nil {
			group = &jobGroup{groupKey: key}
			byKey[key], groups = group, append(groups, group)
		}
		group.count++
		kept := &group.others
		if caller != nil && job.Owner.GetUid() == caller.Uid {
			kept = &group.own
		}
		if len(*kept) < maxItemJobs {
			*kept = append(*kept, job)
		}
	}
	return groups
}
