package fetch

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Named is what a list of ids names: "17", "17_3", "17_[2-5,9]", "17_*", "17+1".
type Named struct {
	// IDs of jobs and whole arrays.
	IDs []uint32
	// Elements of arrays.
	Elements []*apiv1.ArrayElements
	// Components of heterogeneous jobs, by the id of the job.
	Components map[uint32][]uint32
	// Count is how many were named, also those that no job can have.
	Count int
}

// Split divides a list at its commas, but not within brackets.
func Split(list string) (words []string) {
	depth, begin := 0, 0
	for i, c := range []byte(list) {
		switch {
		case c == '[':
			depth++
		case c == ']':
			depth--
		case c == ',' && depth <= 0:
			words, begin = append(words, list[begin:i]), i+1
		}
	}
	return append(words, list[begin:])
}

// Add reads a word.
func (n *Named) Add(word string) error {
	word = strings.TrimSpace(word)
	if word == "" {
		return nil
	}
	head, list, isElement := strings.Cut(word, "_")
	id, known, err := JobID(head)
	if err != nil {
		return fmt.Errorf("Invalid job id: %s", word)
	}
	n.Count++
	switch {
	case !known:
		_, text, _ := strings.Cut(word, "+")
		offset, err := strconv.ParseUint(text, 10, 32)
		if err != nil {
			return fmt.Errorf("Invalid job id: %s", word)
		}
		if n.Components == nil {
			n.Components = map[uint32][]uint32{}
		}
		n.Components[id] = append(n.Components[id], uint32(offset))
	case !isElement || list == "*":
		n.IDs = append(n.IDs, id)
	default:
		set, err := indexes.Parse(strings.TrimSuffix(strings.TrimPrefix(list, "["), "]"))
		if err != nil {
			return fmt.Errorf("Invalid job id: %s", word)
		}
		n.Elements = append(n.Elements, &apiv1.ArrayElements{JobId: id, Indexes: set.String()})
	}
	return nil
}

// JobIDs reads a list of ids; what follows a point in one is left out.
func JobIDs(list string) (*Named, error) {
	n := &Named{}
	for _, word := range Split(list) {
		word, _, _ = strings.Cut(word, ".")
		if err := n.Add(word); err != nil {
			return nil, err
		}
	}
	return n, nil
}

// Listed are the ids to ask for where a component stands for its job; Has tells whether the job has that component.
func (n *Named) Listed() []uint32 {
	return slices.Concat(n.IDs, slices.Sorted(maps.Keys(n.Components)))
}

// Empty tells whether no whole job and no element was named.
func (n *Named) Empty() bool { return len(n.IDs) == 0 && len(n.Elements) == 0 }

// Has tells whether a job, or anything of its record, was named.
func (n *Named) Has(job *apiv1.Job) bool {
	array := job.GetStatus().GetArrayJobId()
	if slices.Contains(n.IDs, job.GetId()) || array != 0 && slices.Contains(n.IDs, array) {
		return true
	}
	parts := uint32(len(job.GetSpec().GetResources().GetComponents()))
	if slices.ContainsFunc(n.Components[job.GetId()], func(offset uint32) bool { return offset < parts }) {
		return true
	}
	own, err := indexes.Read(job.GetStatus().GetArrayIndexes())
	return err == nil && slices.ContainsFunc(n.Elements, func(e *apiv1.ArrayElements) bool {
		set, err := indexes.Read(e.GetIndexes())
		some, _ := own.Split(set)
		return err == nil && e.GetJobId() == array && !some.Empty()
	})
}

// HasComponent tells whether a component of a job that is listed is meant: all are, unless only some were named.
func (n *Named) HasComponent(id, offset uint32) bool {
	return n.Components[id] == nil || slices.Contains(n.IDs, id) || slices.Contains(n.Components[id], offset)
}

// Some returns which elements of a job's record were named; empty if all of it was.
func (n *Named) Some(job *apiv1.Job) string {
	array := job.GetStatus().GetArrayJobId()
	if n == nil || array == 0 || slices.Contains(n.IDs, array) || slices.Contains(n.IDs, job.GetId()) {
		return ""
	}
	all, err := indexes.Read(job.GetStatus().GetArrayIndexes())
	if err != nil {
		return ""
	}
	var some indexes.Set
	for _, e := range n.Elements {
		if set, err := indexes.Read(e.GetIndexes()); err == nil && e.GetJobId() == array {
			some = some.Union(set)
		}
	}
	if in, out := all.Split(some); !in.Empty() && !out.Empty() {
		return in.String()
	}
	return ""
}

// Choose names the jobs of a listing for a command: records of arrays by those of their elements that are meant.
func (n *Named) Choose(jobs []*apiv1.Job) *apiv1.JobFilter {
	filter := &apiv1.JobFilter{}
	single := map[uint32][]uint32{}
	for _, job := range jobs {
		array := job.GetStatus().GetArrayJobId()
		if array == 0 {
			filter.JobIds = append(filter.JobIds, job.GetId())
			continue
		}
		list := cmp.Or(n.Some(job), job.GetStatus().GetArrayIndexes())
		if index, err := strconv.ParseUint(list, 10, 32); err == nil {
			single[array] = append(single[array], uint32(index))
		} else {
			filter.Elements = append(filter.Elements, &apiv1.ArrayElements{JobId: array, Indexes: list})
		}
	}
	for array, list := range single {
		filter.Elements = append(filter.Elements, &apiv1.ArrayElements{JobId: array, Indexes: indexes.Collect(list).String()})
	}
	return filter
}

// OwnID returns a word in which an element of an array ("17_3", "17_3.0") is named by the id of its own, and a component's step
// ("17+1.0") by that of its job. Others stay as they are.
func OwnID(ctx context.Context, s *session.Session, word string) (string, error) {
	head, step, dotted := strings.Cut(word, ".")
	named := &Named{}
	if named.Add(head) != nil {
		return word, nil
	}
	isStepOfComponent := dotted && named.Components != nil
	if !isStepOfComponent && len(named.Elements) != 1 {
		return word, nil
	}
	cluster, err := s.Cluster(ctx)
	if err != nil {
		return word, err
	}
	if isStepOfComponent {
		own := fmt.Sprintf("%d.%s", named.Listed()[0], step)
		job, number, _, err := Step(own)
		if err != nil {
			return word, err
		}
		return own, checkComponentStep(ctx, cluster, job, named.Components[job][0], number)
	}
	listing, err := Jobs(ctx, cluster, &apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{Elements: named.Elements}, Brief: true})
	if err != nil {
		return word, err
	}
	if len(listing.Jobs) != 1 || listing.Jobs[0].GetStatus().GetAttempt() == 0 {
		return word, fmt.Errorf("Invalid job id specified: %s is no element that has begun", head)
	}
	own := strconv.FormatUint(uint64(listing.Jobs[0].GetId()), 10)
	if dotted {
		own += "." + step
	}
	return own, nil
}
