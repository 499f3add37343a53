package sacct

import (
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// componentChoice is which components of a heterogeneous job --jobs selects.
type componentChoice int

const (
	// componentsOfID selects all for the job's id, and one for ID+OFFSET.
	componentsOfID componentChoice = iota
	// allComponents selects all, also for ID+OFFSET.
	allComponents
	// namedComponentsOnly takes the job's id for its first component.
	namedComponentsOnly
)

func isHeterogeneous(r *record.Row) bool { return r.HetID() != 0 }

// showsComponent reports whether the command line selects a component of a job that is listed.
func (q *query) showsComponent(id, offset uint32) bool {
	if !q.named || q.components == allComponents {
		return true
	}
	return slices.ContainsFunc(q.wanted[id], func(w *wanted) bool {
		if w.jobs.Components[id] == nil && q.components == namedComponentsOnly {
			return offset == 0
		}
		return w.jobs.HasComponent(id, offset)
	})
}

// splitComponents gives each component of a heterogeneous job its own record, followed by the steps that start on its nodes. Earlier
// attempts, and a job whose placement is no longer known, stay one record.
func (q *query) splitComponents(r *record.Row, detail *apiv1.GetJobResponse, lines []*line) []*line {
	if !isHeterogeneous(r) {
		return lines
	}
	var shares []*apiv1.NodeShare
	if r.NodeList() != "" {
		if shares = detail.GetShares(); len(shares) == 0 {
			return lines
		}
	}
	componentOf := map[string]uint32{}
	for _, share := range shares {
		componentOf[share.GetNode()] = share.GetComponent()
	}
	first := slices.IndexFunc(lines, func(l *line) bool { return l.Job == r.Job })
	if first < 0 {
		return lines
	}
	split := slices.Clone(lines[:first])
	for _, part := range r.Components(shares) {
		if q.showsComponent(r.Job.GetId(), part.Offset) && part.Passes(q.filter) {
			split = append(split, componentLines(part, lines[first:], componentOf)...)
		}
	}
	return split
}

// componentLines copies the job's record, and the steps that start on the component's nodes, for that component.
func componentLines(part *record.Row, lines []*line, componentOf map[string]uint32) []*line {
	var own []*line
	var steps []*apiv1.Step
	for _, l := range lines {
		component := componentOf[l.FirstHost()]
		if role := jobroles.OfStep(part.Job.GetSpec(), l.Step.GetSpec()); role != nil { // The job may have released the step's nodes.
			component = role.Component
		}
		if l.Step != nil && component != part.Offset {
			continue
		}
		row, copied := *part, *l
		row.Step = l.Step
		copied.Row = &row
		if part.Offset > 0 {
			copied.gpuUsage = nil // The first component has that of the whole job.
		}
		own = append(own, &copied)
		if l.Step != nil {
			steps = append(steps, l.Step)
		}
	}
	if len(own) > 0 && own[0].Step == nil {
		own[0].used = together(steps, part.Job.GetStatus().GetAttempt())
	}
	return own
}
