package record

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// elementsShown is how long a list of an array's elements may be unless SLURM_BITSTR_LEN is set, as in Slurm.
const elementsShown = 64

// Elements are the elements of an array that the row is about: those of the job's record, or fewer if only some are shown.
func (r *Row) Elements() indexes.Set {
	set, err := indexes.Read(cmp.Or(r.Some, r.Job.GetStatus().GetArrayIndexes()))
	if err != nil {
		return indexes.Set{}
	}
	return set
}

// ArrayID is the id by which the elements of the job's array are named, and its own if it is no array.
func (r *Row) ArrayID() uint32 { return cmp.Or(r.Job.GetStatus().GetArrayJobId(), r.Job.GetId()) }

// Task is the element of an array, or several that wait with how many may run at a time: "3", "5-9%2". Empty if the job is no array.
func (r *Row) Task() string {
	if r.Job.GetStatus().GetArrayJobId() == 0 {
		return ""
	}
	set := r.Elements()
	text := cmp.Or(formatProgression(set), set.List(cmp.Or(r.View.IndexListLength, elementsShown)))
	// A record that waits is for all elements that are left, and one that had nodes for its own.
	if most := r.Job.GetSpec().GetArrayThrottle(); most > 0 && !r.single() {
		text += "%" + strconv.FormatUint(uint64(most), 10)
	}
	return text
}

// shortestProgression is the number of elements from which Slurm writes evenly spaced ones as a range with a step.
const shortestProgression = 11

// formatProgression writes "1-99:2"; it is empty if the elements are few, or not evenly spaced with gaps.
func formatProgression(set indexes.Set) string {
	if set.Count() < shortestProgression {
		return ""
	}
	text := set.String()
	if strings.Contains(text, ",") || !strings.Contains(text, ":") {
		return ""
	}
	return text
}

// single tells whether the row is about one element that is named by its index alone.
func (r *Row) single() bool {
	return r.Some != "" && r.Elements().Count() == 1 || r.Elements().Count() == 1 && (r.Job.GetStatus().GetAttempt() > 0 || !r.Pending() || r.Job.GetId() != r.ArrayID())
}

// Name is the job's id as people name it: "17", "17_3", "17_[5-9%2]".
func (r *Row) Name() string {
	if r.Component != "" {
		return r.Component
	}
	task := r.Task()
	id := strconv.FormatUint(uint64(r.ArrayID()), 10)
	switch {
	case task == "":
		return id
	case r.single():
		return id + "_" + task
	default:
		return id + "_[" + task + "]"
	}
}

// Each returns a row for each element.
func (r *Row) Each() []*Row {
	set := r.Elements()
	if set.Count() < 2 {
		if !set.Empty() {
			r.Some = set.String()
		}
		return []*Row{r}
	}
	rows := make([]*Row, 0, set.Count())
	for index := range set.All() {
		one := *r
		one.Some = strconv.FormatUint(uint64(index), 10)
		rows = append(rows, &one)
	}
	return rows
}

// Dependency is what the job waits for; empty if for nothing.
func (r *Row) Dependency() string {
	if r.Job.GetStatus().GetState() != apiv1.JobState_JOB_STATE_PENDING {
		return ""
	}
	text := r.Job.GetStatus().GetDependency()
	if r.View == nil || len(r.View.Arrays) == 0 {
		return text
	}
	return markWholeArrays(text, r.View.Arrays)
}

// markWholeArrays adds "_*" to the ids of arrays in conditions such as "afterok:17(unfulfilled)" and "after:17+5(unfulfilled)".
func markWholeArrays(conditions string, arrays map[uint32]bool) string {
	parts := strings.Split(conditions, ":")
	for i, part := range parts {
		rest := strings.TrimLeft(part, "0123456789")
		digits := strings.TrimSuffix(part, rest)
		id, err := strconv.ParseUint(digits, 10, 32)
		if err == nil && arrays[uint32(id)] && !strings.HasPrefix(rest, "_") {
			parts[i] = digits + "_*" + rest
		}
	}
	return strings.Join(parts, ":")
}
