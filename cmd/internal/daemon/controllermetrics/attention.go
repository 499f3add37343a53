package controllermetrics

import (
	"go.opentelemetry.io/otel/attribute"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/telemetry/metrics"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

var (
	needingAttention = metrics.Family{Name: "muster_needing_attention", Help: "Jobs, nodes and other matters in the list of what needs a person."}
	needingPerson    = metrics.Family{Name: "muster_jobs_needing_intervention", Help: "Jobs that cannot go on until a person acts, by what they wait for."}
)

// AttentionListed takes the leader's present list of what needs a person.
func (m *Metrics) AttentionListed(list *apiv1.Attention) {
	if term := m.term.Load(); term != nil {
		term.attention.Store(list)
	}
}

// collectAttention reports nothing before the term's first list: zeros would claim that all is well.
func collectAttention(batch *metrics.Batch, view *fsm.View, list *apiv1.Attention) {
	if list == nil {
		return
	}
	for number, name := range apiv1.AttentionItem_Kind_name {
		kind := apiv1.AttentionItem_Kind(number)
		if kind == apiv1.AttentionItem_KIND_UNSPECIFIED {
			continue
		}
		counts := map[bool]uint32{}
		for _, item := range list.Items {
			if item.Kind == kind {
				counts[item.IsFailure] += item.Count
			}
		}
		label := enumLabel("kind", name, "KIND_")
		batch.Gauge(needingAttention, float64(counts[true]), label, attribute.String("level", "failure"))
		batch.Gauge(needingAttention, float64(counts[false]), label, attribute.String("level", "warning"))
	}
	collectInterventions(batch, view, list)
}

func collectInterventions(batch *metrics.Batch, view *fsm.View, list *apiv1.Attention) {
	type series struct{ partition, reason string }
	counts, exists := map[series]uint32{}, map[string]bool{}
	for _, partition := range view.Configuration().GetPartitions() {
		// Held is always reported, so that a partition without such jobs shows as 0 rather than as missing data.
		counts[series{partition.Name, "held"}], exists[partition.Name] = 0, true
	}
	for _, item := range list.Items {
		switch {
		case item.Kind != apiv1.AttentionItem_KIND_JOBS:
		case exists[item.Name]:
			counts[series{item.Name, item.Reason}] += item.Count
		default: // The partition was deleted.
			counts[series{otherLabel, item.Reason}] += item.Count
		}
	}
	for of, count := range counts {
		batch.Gauge(needingPerson, float64(count), attribute.String("partition", of.partition), attribute.String("reason", of.reason))
	}
}
