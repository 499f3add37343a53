package usage

import (
	"cmp"
	"net/url"
	"time"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/page"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
)

const (
	defaultPreset = "7d"
	// maxDays keeps the chart's columns visible.
	maxDays = 366
)

var presets = []ui.Option{
	{Value: "today", Label: "Today"}, {Value: "7d", Label: "7 days"}, {Value: "30d", Label: "30 days"},
	{Value: "month", Label: "This month"}, {Value: "last-month", Label: "Last month"},
}

// period is whole days in the viewer's time zone.
type period struct {
	// preset is empty if the URL has dates.
	preset string
	// end is the midnight after the last day.
	start, end time.Time
}

// parsePeriod reads the days "from" and "to", both inclusive, or else the preset "period".
func parsePeriod(query url.Values, clock ui.Clock) (period, error) {
	year, month, day := clock.Now.In(clock.Zone).Date()
	midnight := func(month time.Month, day int) time.Time { return time.Date(year, month, day, 0, 0, 0, 0, clock.Zone) }
	if query.Get("from") != "" || query.Get("to") != "" {
		return parseDates(query, clock)
	}
	p := period{preset: cmp.Or(query.Get("period"), defaultPreset), end: midnight(month, day+1)}
	switch p.preset {
	case "today":
		p.start = midnight(month, day)
	case "7d":
		p.start = midnight(month, day-6)
	case "30d":
		p.start = midnight(month, day-29)
	case "month":
		p.start = midnight(month, 1)
	case "last-month":
		p.start, p.end = midnight(month-1, 1), midnight(month, 1)
	default:
		return p, page.BadRequest("unknown period: use today, 7d, 30d, month or last-month")
	}
	return p, nil
}

func parseDates(query url.Values, clock ui.Clock) (period, error) {
	today := clock.Now.In(clock.Zone).Format(time.DateOnly)
	first, firstErr := time.ParseInLocation(time.DateOnly, query.Get("from"), clock.Zone)
	last, lastErr := time.ParseInLocation(time.DateOnly, cmp.Or(query.Get("to"), today), clock.Zone)
	switch {
	case firstErr != nil || lastErr != nil:
		return period{}, page.BadRequest("the period needs a first day, and dates are written like 2027-01-31")
	case last.Before(first):
		return period{}, page.BadRequest("the last day is before the first: swap them")
	case !last.Before(first.AddDate(0, 0, maxDays)):
		return period{}, page.BadRequest("the period is longer than a year: shorten it, or use the command line")
	}
	return period{start: first, end: last.AddDate(0, 0, 1)}, nil
}

func renderControls(path string, p period, query url.Values, filters ...g.Node) g.Node {
	var tabs []ui.Tab
	for _, preset := range presets {
		href := ui.WithQuery(path, query, "period", preset.Value, "from", "", "to", "")
		tabs = append(tabs, ui.Tab{Label: preset.Label, Href: href, Current: preset.Value == p.preset})
	}
	return g.Group{
		ui.Tabs("Period", tabs...),
		ui.Filters(path,
			dateField("First day", "from", p.start),
			dateField("Last day", "to", p.end.AddDate(0, 0, -1)),
			g.Group(filters)),
	}
}

func dateField(label, name string, day time.Time) g.Node {
	return h.Label(h.Class("field"), h.Span(g.Text(label)), h.Input(h.Type("date"), h.Name(name), h.Value(day.Format(time.DateOnly))))
}
