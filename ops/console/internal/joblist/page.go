package joblist

import (
	_ "embed"
	"fmt"
	"net/http"
	"strings"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/page"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/muster/query/v1/queryv1connect"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

//go:embed joblist.css
var stylesheet string

// Area returns the page /jobs, and the actions on a whole array.
func Area() page.Area {
	routes := []page.Route{{Pattern: "GET " + ui.JobsPath, Serve: showJobs}}
	for _, action := range arrayActions {
		routes = append(routes,
			page.Route{Pattern: "GET " + action.path("{id}"), Serve: action.confirm},
			page.Route{Pattern: "POST " + action.path("{id}"), Serve: action.perform})
	}
	return page.Area{Routes: routes, Stylesheet: stylesheet}
}

// listing is a view with its answer.
type listing struct {
	view
	answer *queryv1.SearchJobsResponse
	clock  ui.Clock
	// array is zero unless the list is of an array that the viewer may change.
	array arrayState
}

func showJobs(r *page.Request) (page.Response, error) {
	v, err := parseView(r.Query(), r.Clock)
	if err != nil {
		return showInvalidFilter(v, err), nil
	}
	// Only stale reads share scans, and every open console polls.
	v.request.Read = &apiv1.ReadOptions{Consistency: apiv1.ReadConsistency_READ_CONSISTENCY_STALE}
	answer, err := queryv1connect.NewJobSearchServiceClient(r.API).SearchJobs(r.Context(), v.request)
	if page.IsInvalid(err) {
		return showInvalidFilter(v, err), nil
	}
	if err != nil {
		return page.Response{}, err
	}
	l := listing{view: v, answer: answer, clock: r.Clock}
	if array := v.request.Filter.ArrayJobId; array != 0 && r.Viewer.MayChange() {
		if l.array, err = loadArrayState(r, array, v.request.Read); err != nil {
			return page.Response{}, err
		}
	}
	return page.Response{Title: l.title(), Body: g.Group{l.heading(), l.tabBar(), l.filterForm(), l.historyNote(), l.summary(), l.results()}}, nil
}

// showInvalidFilter keeps the form, so that the viewer can correct what was typed.
func showInvalidFilter(v view, err error) page.Response {
	l := listing{view: v, answer: &queryv1.SearchJobsResponse{}}
	hint := ui.Notice(ui.Bad, h.ID("error"), g.Text(ui.Capitalize(errdetail.Sentence(err))+" "), ui.Link(ui.JobsPath, "Show all active jobs"))
	return page.Response{Title: "Jobs", Status: http.StatusBadRequest, Static: true, Body: g.Group{ui.Heading("Jobs"), l.filterForm(), hint}}
}

func (l listing) title() string {
	if array := l.request.Filter.ArrayJobId; array != 0 {
		return "Array " + formatID(array)
	}
	return "Jobs"
}

func (l listing) heading() g.Node {
	return ui.Heading(l.title(),
		g.If(l.answer.Restricted, ui.Muted("Jobs are private on this cluster. You see your own, and those of accounts that you coordinate.")),
		g.If(l.params.Has("array"), l.arrayButtons()))
}

func (l listing) results() g.Node {
	if len(l.answer.Rows) == 0 {
		return l.emptyState()
	}
	first, last := l.request.Offset+1, l.request.Offset+uint32(len(l.answer.Rows))
	var previous, next string
	if l.page > 1 {
		previous = l.linkToPage(l.page - 1)
	}
	if last < l.answer.TotalRows {
		next = l.linkToPage(l.page + 1)
	}
	position := fmt.Sprintf("%s–%s of %s", ui.Number(first), ui.Number(last), ui.Count(l.answer.TotalRows, "row"))
	return g.Group{l.table(), ui.Pager(position, previous, next)}
}

func (l listing) emptyState() g.Node {
	allStates := ui.Link(l.linkTo("state", "all", "sort", ""), "Look in all states")
	hasStates := len(l.tab.states) > 0
	switch {
	case l.answer.TotalRows > 0:
		lastPage := (l.answer.TotalRows + pageRows - 1) / pageRows
		return ui.Empty("The list ends before this page", ui.Link(l.linkToPage(lastPage), "Go to the last page"))
	case l.answer.HistoryLimitedAt != 0:
		return ui.Empty("No jobs match in this part of the history")
	case l.hasFilters():
		return ui.Empty("No jobs match these filters", ui.Link(l.linkWithoutFilters(), "Clear the filters"),
			g.If(hasStates, g.Group{g.Text(" · "), allStates}))
	case l.params.Has("before"):
		return ui.Empty("No older jobs")
	case hasStates:
		return ui.Empty(l.sayNone(ui.EnumWords(l.tab.name, "")), g.Text("Submit a job with "), ui.Code("sbatch"), g.Text(" · "), allStates)
	case l.params.Has("array"):
		return ui.Empty("No elements", g.Text("There is no such array, or its elements are private or have expired from the history."))
	}
	return ui.Empty(l.sayNone(""), g.Text("Submit one with "), ui.Code("sbatch --wrap hostname"), g.Text(", and it appears here."))
}

// sayNone returns a sentence such as "You have no pending jobs". The state may be empty.
func (l listing) sayNone(state string) string {
	opening := "No "
	if l.request.Filter.Mine {
		opening = "You have no "
	}
	return opening + strings.TrimSpace(strings.ToLower(state)+" jobs")
}

// historyNote says which part of the history was searched, unless that is all of it.
func (l listing) historyNote() g.Node {
	before, limitedAt := l.request.HistoryBefore, l.answer.HistoryLimitedAt
	if before == 0 && limitedAt == 0 {
		return nil
	}
	var note g.Group
	if before != 0 {
		note = append(note, g.Textf("This list has only archived jobs with ids below %d. ", before), ui.Link(l.linkTo(), "Back to the newest jobs"), g.Text(". "))
	}
	if limitedAt != 0 {
		older := h.A(h.ID("older-jobs"), h.Href(l.linkTo("before", formatID(limitedAt))), g.Text("Search older jobs"))
		note = append(note, g.Textf("Archived jobs with ids below %d are not listed, sorted or counted here. ", limitedAt), older,
			g.Text(", or narrow the filter."))
	}
	return ui.Notice(ui.Neutral, note)
}
