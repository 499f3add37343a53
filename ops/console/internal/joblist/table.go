package joblist

import (
	"fmt"
	"slices"
	"strings"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

// column is a column of the table.
type column struct {
	label string
	// firstSort is the parameter sort after a first click; empty if the column does not sort.
	firstSort string
	isNumeric bool
	// isRelevant is false if the column would be empty in this tab.
	isRelevant bool
	cell       func(*queryv1.JobRow) g.Node
}

func (l listing) columns() []column {
	hasStartedJobs := !slices.Equal(l.tab.states, []apiv1.JobState{pending})
	all := []column{
		{"Job", "-id", false, true, idCell},
		{"Name", "name", false, true, nameCell},
		{"State", "state", false, true, stateCell},
		{"User", "user", false, true, func(row *queryv1.JobRow) g.Node { return l.filterCell("user", row.User) }},
		{"Account", "", false, true, func(row *queryv1.JobRow) g.Node { return l.filterCell("account", row.Account) }},
		{"Partition", "", false, true, func(row *queryv1.JobRow) g.Node { return l.filterCell("partition", row.Partition) }},
		{"Nodes", "-nodes", true, true, func(row *queryv1.JobRow) g.Node { return countCell(row.Nodes) }},
		{"GPUs", "-gpus", true, true, func(row *queryv1.JobRow) g.Node { return countCell(row.Gpus) }},
		{"Priority", "-priority", true, !l.tab.hasFinishedJobs(), func(row *queryv1.JobRow) g.Node { return countCell(row.Priority) }},
		{"Submitted", "-submit", false, true, func(row *queryv1.JobRow) g.Node { return h.Td(l.clock.Time(row.SubmitTime)) }},
		{"Started", "-start", false, hasStartedJobs, func(row *queryv1.JobRow) g.Node { return h.Td(l.clock.Time(row.StartTime)) }},
		{"Ended", "-end", false, l.tab.hasFinishedJobs(), func(row *queryv1.JobRow) g.Node { return h.Td(l.clock.Time(row.EndTime)) }},
		{"Elapsed", "", true, hasStartedJobs, l.elapsedCell},
	}
	return slices.DeleteFunc(all, func(c column) bool { return !c.isRelevant && !l.isSortedBy(c) })
}

func (l listing) isSortedBy(c column) bool {
	return c.firstSort != "" && sortKeys[strings.TrimPrefix(c.firstSort, "-")] == l.request.Sort
}

func (l listing) head(c column) ui.Column {
	head := ui.Column{Label: c.label, Numeric: c.isNumeric}
	key := strings.TrimPrefix(c.firstSort, "-")
	switch {
	case key == "":
	case !l.isSortedBy(c):
		head.SortHref = l.linkWithin("sort", c.firstSort)
	case l.request.Descending:
		head.SortHref, head.Sorted = l.linkWithin("sort", key), ui.Descending
	default:
		head.SortHref, head.Sorted = l.linkWithin("sort", "-"+key), ui.Ascending
	}
	return head
}

func (l listing) table() g.Node {
	columns := l.columns()
	var heads []ui.Column
	for _, c := range columns {
		heads = append(heads, l.head(c))
	}
	return ui.Table(heads, g.Map(l.answer.Rows, func(row *queryv1.JobRow) g.Node {
		return h.Tr(h.ID("job-"+formatID(row.JobId)), h.Class("job-row"), g.Map(columns, func(c column) g.Node { return c.cell(row) }))
	}))
}

func idCell(row *queryv1.JobRow) g.Node { return h.Td(h.Class("job-id"), ui.RowLink(row)) }

// nameCell repeats the link of the id for the mouse. The keyboard skips it.
func nameCell(row *queryv1.JobRow) g.Node {
	if row.Name == "" {
		return ui.TextCell(ui.None)
	}
	return h.Td(h.Class("job-name"), h.A(h.Href(ui.RowURL(row)), h.TabIndex("-1"), h.Title(row.Name), g.Text(row.Name)))
}

func stateCell(row *queryv1.JobRow) g.Node {
	if ui.IsArray(row) {
		return arrayCell(row)
	}
	badge := ui.JobBadge(row.State)
	if row.Suspended {
		badge = ui.Badge(ui.Warning, "Suspended")
	}
	return h.Td(h.Class("job-state"), badge, g.Text(" "), ui.Muted(strings.Join(stateDetails(row), ", ")))
}

func stateDetails(row *queryv1.JobRow) (details []string) {
	hasFailed := row.State == apiv1.JobState_JOB_STATE_FAILED
	switch {
	case row.State == pending:
		details = append(details, ui.ReasonName(row.Reason))
	case hasFailed && row.ExitSignal != 0:
		details = append(details, fmt.Sprint("signal ", row.ExitSignal))
	case hasFailed && row.ExitCode != 0:
		details = append(details, fmt.Sprint("exit code ", row.ExitCode))
	}
	if row.Restarts > 0 {
		details = append(details, ui.Count(row.Restarts, "restart"))
	}
	return details
}

func arrayCell(row *queryv1.JobRow) g.Node {
	var segments []ui.Segment
	var counts g.Group
	for _, count := range row.Elements {
		segment := ui.Segment{Label: ui.JobStateName(count.State), Value: float64(count.Jobs), Text: ui.Number(count.Jobs), Tone: ui.JobTone(count.State)}
		segments = append(segments, segment)
		counts = append(counts, h.Span(h.Class("marked "+segment.Tone.Class()), g.Text(segment.Text+" "+strings.ToLower(segment.Label))), g.Text(" "))
	}
	return h.Td(h.Class("job-array"), ui.Bar(segments), h.Div(counts, g.If(row.ElementsIncomplete, ui.Muted("(older ones not counted)"))))
}

// filterCell links a value to the jobs that have it. The keyboard skips it, because the form does the same.
func (l listing) filterCell(param, value string) g.Node {
	if value == "" {
		return ui.TextCell(ui.None)
	}
	return h.Td(h.Class("job-filter"), h.A(h.Href(l.linkTo(param, value)), h.TabIndex("-1"), g.Text(value)))
}

func countCell(count uint32) g.Node {
	if count == 0 {
		return ui.NumberCell(ui.None)
	}
	return ui.NumberCell(ui.Number(count))
}

func (l listing) elapsedCell(row *queryv1.JobRow) g.Node {
	elapsed, hasStarted := suspension.JobElapsed(row, row.State, l.clock.Now)
	if ui.IsArray(row) {
		elapsed, hasStarted = suspension.Elapsed(row, l.clock.Now), row.StartTime != nil
	}
	if !hasStarted {
		return ui.NumberCell(ui.None)
	}
	return ui.NumberCell(ui.Duration(elapsed))
}
