package checkpoint

import (
	"slices"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func completeAt(path string, step uint64) *apiv1.Checkpoint {
	return &apiv1.Checkpoint{Path: path, Step: step, Verdict: complete}
}

func pinnedAt(path string, step uint64) *apiv1.Checkpoint {
	c := completeAt(path, step)
	c.Pinned = true
	return c
}

func listPaths(entries []*apiv1.Checkpoint) []string {
	var paths []string
	for _, c := range entries {
		paths = append(paths, c.GetPath())
	}
	return paths
}

func TestRetentionNeitherRemovesNorDamagesANestedCheckpointThatIsKept(t *testing.T) {
	for name, c := range map[string]struct {
		ledger  []*apiv1.Checkpoint
		removed []string
	}{
		"pinned inside an old one": {
			ledger:  []*apiv1.Checkpoint{completeAt("/r/step-1", 1), pinnedAt("/r/step-2/best", 7), completeAt("/r/step-2", 2), completeAt("/r/step-9", 9)},
			removed: []string{"/r/step-1"},
		},
		"old ones inside the resume point": {
			ledger: []*apiv1.Checkpoint{completeAt("/r/step-1", 1), completeAt("/r/step-2", 2), completeAt("/r", 3)},
		},
		"old ones inside an older one": {
			ledger:  []*apiv1.Checkpoint{completeAt("/r", 0), completeAt("/r/step-1", 1), completeAt("/r/step-2", 2)},
			removed: []string{"/r/step-1"},
		},
	} {
		if got := listPaths(Prunable(c.ledger, 1)); !slices.Equal(got, c.removed) {
			t.Errorf("%s: removes %v, want %v", name, got, c.removed)
		}
	}
}

func TestOuterCheckpointIsRemovedBeforeItsParts(t *testing.T) {
	entries := []*apiv1.Checkpoint{completeAt("/r/1/ema", 1), completeAt("/r/1", 1), completeAt("/r/10", 10)}
	if got, want := listPaths(InRemovalOrder(entries)), []string{"/r/1", "/r/10", "/r/1/ema"}; !slices.Equal(got, want) {
		t.Errorf("the order is %v, want %v", got, want)
	}
}

func TestNamedRemovalSparesNestedCheckpoints(t *testing.T) {
	run, part := completeAt("/r", 300), completeAt("/r/ema", 300)
	for _, c := range []struct {
		named, other, needed *apiv1.Checkpoint
		refusal              string
	}{
		{named: run, other: pinnedAt("/r/step-100", 100), refusal: "contains /r/step-100, which is pinned"},
		{named: run, other: completeAt("/r/step-100", 100), refusal: "a checkpoint of step 100"},
		{named: run, other: part, needed: part, refusal: "would resume from"},
		{named: part, other: run, needed: run, refusal: "is part of /r, which the job would resume from"},
		{named: part, other: pinnedAt("/r", 300), refusal: "is part of /r, which is pinned"},
		{named: run, other: part},
		{named: part, other: run},
		{named: run, other: pinnedAt("/r2", 100)},
	} {
		err := CheckNesting([]*apiv1.Checkpoint{c.named, c.other}, c.named, c.needed)
		if (err == nil) != (c.refusal == "") || (err != nil && !strings.Contains(err.Error(), c.refusal)) {
			t.Errorf("removing %s beside %s: %v, want %q", c.named.Path, c.other.Path, err, c.refusal)
		}
	}
}
