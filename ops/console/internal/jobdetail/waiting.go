package jobdetail

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/ui"
	"github.com/muster-hpc/muster/proto/dependency"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/muster/query/v1/queryv1connect"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// Bounds of the lists of other jobs and of nodes.
const (
	maxBlockingJobs = 8
	maxNodeGroups   = 8
	maxDependencies = 50
	// maxDependencyRecords bounds the records from which the dependencies' states are read. An array has one for each started element.
	maxDependencyRecords = 1000
)

// noticeableAge is the age from which the page says how old an explanation is.
const noticeableAge = 10 * time.Second

// waiting is `muster why`.
func (v *view) waiting() g.Node {
	const title = "Why it waits"
	if !v.isPending() {
		return nil
	}
	status := v.Job.Status
	reason := status.Sentence
	if reason == "" && status.Reason != apiv1.WaitReason_WAIT_REASON_UNSPECIFIED {
		reason = ui.ReasonName(status.Reason)
	}
	if status.Held != 0 {
		return ui.Section(title, h.ID("waiting"), h.P(h.Strong(g.Text(sentence(cmp.Or(reason, "held"))))),
			h.P(g.Text("A held job has no place in the queue until it is released.")), ui.Facts(ui.Fact("Submitted", v.clock.Ago(status.SubmitTime))))
	}
	request := &queryv1.GetJobExplanationRequest{JobId: v.Job.Id}
	shared, err := queryv1connect.NewExplanationServiceClient(v.request.API).GetJobExplanation(v.request.Context(), request)
	answer := shared.GetExplanation()
	headline := h.P(h.Strong(g.Text(sentence(cmp.Or(answer.GetSentence(), reason, "the scheduler has not considered the job yet")))))
	if err != nil {
		return ui.Section(title, h.ID("waiting"), headline, ui.Muted("The scheduler's plan cannot be read now: "+errdetail.Sentence(err)))
	}
	if answer == nil {
		return ui.Section(title, h.ID("waiting"), headline,
			h.P(h.ID("explaining"), ui.Muted("The scheduler is working out the expected start and what would help. They will appear here.")))
	}
	age := time.Duration(shared.AgeMs) * time.Millisecond
	start := g.Text("unknown")
	if expected := answer.Expected; expected.GetStartTime() != nil {
		start = g.Group{v.upcoming(expected.StartTime), g.Textf(" on %s in partition %s", expected.NodeList, expected.Partition)}
	}
	return ui.Section(title, h.ID("waiting"), headline,
		ui.Facts(ui.Fact("Expected start", start), ui.Fact("Ahead in the queue", g.Text(ui.Count(answer.Ahead, "job"))),
			g.If(age >= noticeableAge, ui.Fact("Worked out", v.clock.Ago(timestamppb.New(v.clock.Now.Add(-age))))),
			ui.Fact("Submitted", v.clock.Ago(status.SubmitTime))),
		g.If(len(answer.Remedies) > 0, ui.Table(columns("It would start sooner with", "Option", "Start"), g.Map(answer.Remedies, v.remedyRow))),
		v.missingNodes(answer.Groups))
}

func (v *view) missingNodes(groups []*apiv1.MissingNodes) g.Node {
	if len(groups) == 0 {
		return nil
	}
	shown := groups[:min(len(groups), maxNodeGroups)]
	var otherNodes uint32
	for _, group := range groups[len(shown):] {
		otherNodes += group.Count
	}
	return g.Group{
		ui.Table(columns("Eligible nodes", "What they lack", "Used by jobs", "Free"), g.Map(shown, v.missingRow)),
		g.If(otherNodes > 0, h.P(ui.Muted("And "+ui.Count(otherNodes, "other node")+"; see "), ui.Code("muster why "+fmt.Sprint(v.Job.Id)))),
	}
}

// upcoming shows a planned time; one that has passed is now.
func (v *view) upcoming(t *timestamppb.Timestamp) g.Node {
	switch {
	case t == nil:
		return g.Text(ui.None)
	case !t.AsTime().After(v.clock.Now):
		return g.Text("now")
	}
	return g.Group{v.clock.Time(t), g.Text(" ("), v.clock.Ago(t), g.Text(")")}
}

func (v *view) remedyRow(remedy *apiv1.Remedy) g.Node {
	return h.Tr(ui.TextCell(remedy.Sentence), h.Td(g.If(remedy.Options != "", ui.Code(remedy.Options))), h.Td(v.upcoming(remedy.StartTime)))
}

func (v *view) missingRow(group *apiv1.MissingNodes) g.Node {
	var jobs g.Group
	for i, id := range group.JobIds[:min(len(group.JobIds), maxBlockingJobs)] {
		jobs = append(jobs, g.If(i > 0, g.Text(", ")), ui.JobLink(id))
	}
	if more := len(group.JobIds) - maxBlockingJobs; more > 0 {
		jobs = append(jobs, g.Text(" and "+ui.Number(more)+" more"))
	}
	return h.Tr(h.Td(h.Class("job-cause"), g.Text(group.NodeList+" "), ui.Muted("("+ui.Number(group.Count)+")")),
		ui.TextCell(cmp.Or(group.Sentence, "nothing: free now")), h.Td(jobs), h.Td(v.upcoming(group.FreeTime)))
}

func (v *view) dependencies() g.Node {
	all := v.Job.Spec.Dependencies
	if len(all) == 0 {
		return nil
	}
	shown := all[:min(len(all), maxDependencies)]
	others, err := v.listDependencies(shown)
	rule := "All of these must hold."
	if v.Job.Spec.AnyDependency {
		rule = "One of these is enough."
	}
	if len(shown) < len(all) {
		rule += fmt.Sprintf(" The first %d of %s are shown.", len(shown), ui.Number(len(all)))
	}
	if err != nil {
		rule += " The other jobs cannot be read now: " + errdetail.Sentence(err)
	}
	if others.GetNextToken() != "" {
		rule += " The states of large arrays are incomplete."
	}
	rows := g.Map(shown, func(d *apiv1.Dependency) g.Node { return v.dependencyRow(d, others.GetJobs()) })
	return ui.Section("Dependencies", h.ID("dependencies"), ui.Muted(rule), ui.Table(columns("Condition", "Status", "State of the other job"), rows))
}

func (v *view) listDependencies(dependencies []*apiv1.Dependency) (*apiv1.ListJobsResponse, error) {
	filter := &apiv1.JobFilter{}
	for _, d := range dependencies {
		if d.ArrayIndex != nil {
			filter.Elements = append(filter.Elements, &apiv1.ArrayElements{JobId: d.JobId, Indexes: fmt.Sprint(*d.ArrayIndex)})
		} else if d.JobId != 0 {
			filter.JobIds = append(filter.JobIds, d.JobId)
		}
	}
	if len(filter.JobIds)+len(filter.Elements) == 0 {
		return &apiv1.ListJobsResponse{}, nil
	}
	request := &apiv1.ListJobsRequest{Filter: filter, Brief: true, Page: &apiv1.Page{Size: maxDependencyRecords}}
	return apiv1connect.NewJobServiceClient(v.request.API).ListJobs(v.request.Context(), request)
}

func (v *view) dependencyRow(d *apiv1.Dependency, others []*apiv1.Job) g.Node {
	condition := dependency.Of(d).String()
	name := g.Text(condition)
	if d.ArrayIndex != nil {
		name = ui.Link(fmt.Sprintf("%s_%d", ui.JobURL(d.JobId), *d.ArrayIndex), condition)
	} else if isArray(d.JobId, others) {
		name = ui.Link(ui.ArrayURL(d.JobId), condition)
	} else if d.JobId != 0 {
		name = ui.Link(ui.JobURL(d.JobId), condition)
	}
	status := ui.Badge(ui.Good, "Satisfied")
	if v.Job.Spec.AnyDependency {
		status = ui.Badge(ui.Neutral, "Not waited for")
	}
	open := strings.FieldsFunc(v.Job.Status.Dependency, func(r rune) bool { return r == ',' || r == '?' })
	for _, entry := range open {
		// An array is written as ID_*.
		switch strings.Replace(entry, "_*", "", 1) {
		case condition + "(failed)":
			status = ui.Badge(ui.Bad, "Can never be satisfied")
		case condition + "(unfulfilled)":
			status = ui.Badge(ui.Warning, "Waiting")
		}
	}
	return h.Tr(h.Td(name), h.Td(status), h.Td(stateBadges(d, others)))
}

func isArray(id uint32, jobs []*apiv1.Job) bool {
	return id != 0 && slices.ContainsFunc(jobs, func(job *apiv1.Job) bool { return job.Status.ArrayJobId == id })
}

// stateBadges shows the state of the job that a dependency names, or the numbers of an array's elements by state.
func stateBadges(d *apiv1.Dependency, others []*apiv1.Job) g.Node {
	counts := map[apiv1.JobState]uint32{}
	for _, other := range others {
		status := other.Status
		if other.Id != d.JobId && (d.JobId == 0 || status.ArrayJobId != d.JobId) {
			continue
		}
		elements, err := indexes.Read(status.ArrayIndexes)
		if status.ArrayJobId == 0 || err != nil {
			return ui.JobBadge(status.State)
		}
		if d.ArrayIndex == nil {
			counts[status.State] += elements.Count()
		} else if elements.Contains(*d.ArrayIndex) {
			return ui.JobBadge(status.State)
		}
	}
	return g.Map(slices.Sorted(maps.Keys(counts)), func(state apiv1.JobState) g.Node {
		return ui.Badge(ui.JobTone(state), ui.Number(counts[state])+" "+strings.ToLower(ui.JobStateName(state)))
	})
}
