package outcome

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/archive"
	"github.com/muster-hpc/muster/fsm/outputs"
	"github.com/muster-hpc/muster/fsm/parts/depend"
	"github.com/muster-hpc/muster/ops/archive/store"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Needs is what some conditions ask of jobs that may be archived.
type Needs struct {
	view *fsm.View
	// named has the ids that the conditions name.
	named map[uint32]*need
	// uids are the owners of the dependent jobs. Only they get outputs.
	uids map[uint32]bool
	// hasDelay is set if a condition counts from a job's start.
	hasDelay bool
}

// need is what is asked of one job or array.
type need struct {
	// elements are named one by one.
	elements []uint32
	// whole is set if a condition names the array itself, and byElement if it is aftercorr.
	whole, byElement bool
}

// NeedsOf returns what a view cannot tell of some conditions.
func NeedsOf(view *fsm.View, dependents []depend.Dependent) Needs {
	needs := Needs{view: view, named: map[uint32]*need{}, uids: map[uint32]bool{}}
	for _, dependent := range dependents {
		for _, c := range dependent.Conditions {
			if !archive.MayBeArchived(view, c.Job) {
				continue
			}
			n := cmp.Or(needs.named[c.Job], &need{})
			needs.named[c.Job], needs.uids[dependent.UID] = n, true
			needs.hasDelay = needs.hasDelay || c.DelayS > 0
			if c.One {
				n.elements = append(n.elements, c.Element)
				continue
			}
			n.whole = true
			n.byElement = n.byElement || c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_CORRESPONDING
		}
	}
	return needs
}

// Empty reports whether the view has everything.
func (n Needs) Empty() bool { return len(n.named) == 0 }

// Read returns the outcomes. Those of an array are in the order of their indexes.
func (n Needs) Read(ctx context.Context, st *store.Store) ([]*logv1.JobOutcome, error) {
	var all []*logv1.JobOutcome
	taken := map[uint32]bool{}
	for _, id := range slices.Sorted(maps.Keys(n.named)) {
		outcomes, err := st.Outcomes(ctx, id)
		if err != nil {
			return nil, err
		}
		outcomes = slices.DeleteFunc(outcomes, func(o *logv1.JobOutcome) bool { return taken[o.JobId] || n.view.Job(o.JobId) != nil })
		for _, o := range outcomes {
			taken[o.JobId] = true
			n.trim(o)
		}
		if len(outcomes) > 0 && outcomes[0].ArrayJobId == id {
			if outcomes, err = n.condenseArray(id, outcomes); err != nil {
				return nil, err
			}
			if err := describeArray(ctx, st, id, outcomes); err != nil {
				return nil, err
			}
		}
		all = append(all, outcomes...)
	}
	return all, nil
}

func (n Needs) trim(o *logv1.JobOutcome) {
	if !n.uids[o.Uid] {
		o.OutputsBlob = ""
	}
	if !n.hasDelay {
		o.StartTime = nil
	}
}

// element is an outcome with its indexes.
type element struct {
	*logv1.JobOutcome
	set indexes.Set
}

// condenseArray keeps the records that are named or hand on outputs, and merges the others into one that completed and one that did not.
func (n Needs) condenseArray(array uint32, outcomes []*logv1.JobOutcome) ([]*logv1.JobOutcome, error) {
	elements := make([]element, len(outcomes))
	for i, o := range outcomes {
		set, err := indexes.Read(o.ArrayIndexes)
		if err != nil {
			return nil, err
		}
		elements[i] = element{o, set}
	}
	slices.SortFunc(elements, func(a, b element) int { return cmp.Compare(a.set.First(), b.set.First()) })

	asked := n.named[array]
	named := indexes.Collect(asked.elements)
	var kept []*logv1.JobOutcome
	var completed, failed []element
	withOutputs := 0
	for _, e := range elements {
		namedPart, _ := e.set.Split(named)
		handsOn := asked.whole && e.OutputsBlob != "" && withOutputs <= outputs.MaxInputs // One more shows Apply that there are too many.
		switch {
		case handsOn || !namedPart.Empty() || n.named[e.JobId] != nil:
			kept = append(kept, e.JobOutcome)
			if handsOn {
				withOutputs++
			}
		case e.State == apiv1.JobState_JOB_STATE_COMPLETED:
			completed = append(completed, e)
		default:
			failed = append(failed, e)
		}
	}
	// Apply counts the elements of an array without failures, to find those that a restore has lost.
	keepIndexes := asked.byElement || (asked.whole && len(failed) == 0)
	for _, alike := range [][]element{completed, failed} {
		if len(alike) > 0 {
			kept = append(kept, merge(alike, keepIndexes))
		}
	}
	return kept, nil
}

// merge returns one outcome for several. Unless the indexes matter, the first stands for all.
func merge(alike []element, keepIndexes bool) *logv1.JobOutcome {
	merged := alike[0].JobOutcome
	merged.OutputsBlob = ""
	if keepIndexes {
		var all []uint32
		for _, e := range alike {
			all = slices.AppendSeq(all, e.set.All())
		}
		merged.ArrayIndexes = indexes.Collect(all).String()
	}
	return merged
}

// describeArray adds the indexes that an array was submitted with, to the record that has the array's id if there is one.
func describeArray(ctx context.Context, st *store.Store, array uint32, outcomes []*logv1.JobOutcome) error {
	first := outcomes[max(0, slices.IndexFunc(outcomes, func(o *logv1.JobOutcome) bool { return o.JobId == array }))]
	record, err := st.Job(ctx, first.JobId)
	first.Array = record.GetJob().GetSpec().GetArray()
	return err
}
