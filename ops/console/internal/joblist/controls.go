package joblist

import (
	"cmp"
	"slices"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/ui"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
)

// shownReasons is how many of the most frequent pending reasons the summary names.
const shownReasons = 4

func (l listing) tabBar() g.Node {
	var states []ui.Tab
	for _, t := range tabs {
		states = append(states, l.stateTab(t))
	}
	if isListed := slices.ContainsFunc(states, func(t ui.Tab) bool { return t.Current }); !isListed {
		states = append(states, l.stateTab(l.tab))
	}
	isMine := l.request.Filter.Mine
	return h.Div(h.Class("job-tabs"), ui.Tabs("States", states...), ui.Tabs("Owners",
		ui.Tab{Label: "Everyone", Href: l.linkTo("mine", ""), Current: !isMine},
		ui.Tab{Label: "Mine", Href: l.linkTo("mine", "1", "user", ""), Current: isMine}))
}

// stateTab has a count only for unfinished jobs, because counting the others takes a search of the history.
func (l listing) stateTab(t tab) ui.Tab {
	label := ui.EnumWords(t.name, "")
	if !t.hasFinishedJobs() && !l.params.Has("before") {
		var jobs uint64
		for _, count := range l.answer.Unfinished {
			if t.includes(count.State) {
				jobs += count.Jobs
			}
		}
		label += " " + ui.Number(jobs)
	}
	return ui.Tab{Label: label, Href: l.linkTo("state", t.name, "reason", "", "sort", ""), Current: t.name == l.tab.name}
}

func (l listing) filterForm() g.Node {
	var fields g.Group
	for _, name := range carriedParams {
		if l.params.Has(name) {
			fields = append(fields, ui.HiddenField(name, l.params.Get(name)))
		}
	}
	field := func(label, name string, attributes ...g.Node) g.Node {
		return ui.TextField(label, name, l.params.Get(name), attributes...)
	}
	fields = append(fields,
		field("Name contains", "name"), field("User", "user"), field("Account", "account"), field("Partition", "partition"),
		field("Node", "node"), field("Reservation", "reservation"),
		g.If(l.tab.includes(pending) || l.params.Has("reason"), l.reasonField()),
		g.If(l.params.Has("needs"), field("Needs a person", "needs")),
		field("Since", "since", h.Placeholder("24h, 7d"), h.Title("Leave out jobs that ended before this age or date")),
		field("Until", "until", h.Placeholder("YYYY-MM-DD"), h.Title("Leave out jobs that were submitted after this age or date")))
	clearLink := g.If(l.hasFilters(), ui.Link(l.linkWithoutFilters(), "Clear"))
	return h.Div(h.Class("job-filters"), ui.Filters(ui.JobsPath, fields...), clearLink)
}

// reasonField offers the reasons that jobs have now, and the chosen one.
func (l listing) reasonField() g.Node {
	reasons := slices.Clone(l.request.Filter.Reasons)
	chosen := ""
	if len(reasons) > 0 {
		chosen = paramOf(reasons[0].String(), reasonPrefix)
	}
	for _, count := range l.answer.Reasons {
		reasons = append(reasons, count.Reason)
	}
	options := []ui.Option{{Label: "Any"}}
	for _, reason := range slices.Compact(reasons) {
		options = append(options, ui.Option{Value: paramOf(reason.String(), reasonPrefix), Label: ui.ReasonName(reason)})
	}
	return ui.SelectField("Pending reason", "reason", chosen, options...)
}

// summary counts the jobs of all pages. Each count links to its jobs.
func (l listing) summary() g.Node {
	if l.answer.TotalRows == 0 {
		return nil
	}
	states := g.Map(l.answer.States, func(count *queryv1.JobStateCount) g.Node {
		href := l.linkTo("state", paramOf(count.State.String(), statePrefix), "sort", "")
		return h.Li(h.Class("marked "+ui.JobTone(count.State).Class()), countLink(href, ui.JobStateName(count.State), count.Jobs))
	})
	frequent := slices.SortedStableFunc(slices.Values(l.answer.Reasons), func(a, b *queryv1.JobReasonCount) int { return cmp.Compare(b.Jobs, a.Jobs) })
	reasons := g.Map(frequent[:min(len(frequent), shownReasons)], func(count *queryv1.JobReasonCount) g.Node {
		href := l.linkTo("state", "pending", "reason", paramOf(count.Reason.String(), reasonPrefix))
		return h.Li(countLink(href, ui.ReasonName(count.Reason), count.Jobs))
	})
	return h.Div(h.Class("job-summary"), h.Ul(h.Class("legend"), h.Aria("label", "Jobs by state"), states),
		g.If(len(frequent) > 0, h.Ul(h.Class("legend"), h.Li(g.Text("Pending because:")), reasons)))
}

func countLink(href, label string, jobs uint64) g.Node {
	return h.A(h.Href(href), g.Text(label+" "), h.Strong(g.Text(ui.Number(jobs))))
}
