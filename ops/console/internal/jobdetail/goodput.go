package jobdetail

import (
	"cmp"
	"fmt"
	"slices"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/ui"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

var partTones = map[jobreport.PartKind]ui.Tone{
	jobreport.Useful: ui.Good, jobreport.Lost: ui.Bad, jobreport.Overhead: ui.Warning, jobreport.Waiting: ui.Neutral,
}

func (v *view) goodputSplit() g.Node {
	const title = "Where the time went"
	if v.goodputErr != nil {
		return ui.Section(title, unavailable("goodput", v.goodputErr))
	}
	parts, total := jobreport.Parts(v.goodput.GetSplit())
	slices.SortStableFunc(parts, func(a, b jobreport.Part) int { return cmp.Compare(a.Kind, b.Kind) })
	var segments []ui.Segment
	var rows []g.Node
	for _, part := range parts {
		if part.Amount == 0 {
			continue
		}
		segment := ui.Segment{Label: ui.Capitalize(part.Name), Value: float64(part.Amount), Text: formatSpent(part.Amount), Tone: partTones[part.Kind]}
		segments = append(segments, segment)
		rows = append(rows, h.Tr(h.Td(h.Span(h.Class("marked "+segment.Tone.Class()), g.Text(segment.Label))), ui.NumberCell(segment.Text),
			ui.NumberCell(ui.Percent(segment.Value, float64(total))), h.Td(ui.Muted(part.Meaning))))
	}
	heads := []ui.Column{{Label: "Part"}, {Label: "Time", Numeric: true}, {Label: "Share", Numeric: true}, {Label: "Meaning"}}
	return ui.Section(title, h.ID("goodput"), ui.Bar(segments), ui.Table(heads, rows), v.saveIntervals(),
		g.Map(v.goodput.GetAdvice(), func(advice string) g.Node { return ui.Notice(ui.Warning, g.Text(advice)) }))
}

func formatSpent(ms uint64) string {
	if ms < 1000 {
		return "<1s"
	}
	return ui.Duration(millisecondsOf(ms))
}

func (v *view) saveIntervals() g.Node {
	if v.goodput.GetSaveIntervalMs() == 0 {
		return nil
	}
	text := "The job saves every " + formatSpent(v.goodput.SaveIntervalMs) + "."
	if best := v.goodput.BestIntervalMs; best > 0 {
		text += fmt.Sprintf(" At one failure per %s, the optimal interval is %s.", ui.Duration(secondsOf(v.goodput.MttfS)), formatSpent(best))
	}
	return ui.Muted(text)
}
