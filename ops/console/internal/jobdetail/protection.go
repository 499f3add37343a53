package jobdetail

import (
	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

var answerTones = map[apiv1.ProtectionCheck_Answer]ui.Tone{
	apiv1.ProtectionCheck_ANSWER_YES: ui.Good,
	apiv1.ProtectionCheck_ANSWER_NO:  ui.Bad,
}

// protection shows how far the job is, and what it would survive.
func (v *view) protection() g.Node {
	if v.Protection == nil {
		return nil
	}
	var rows []g.Node
	for _, c := range v.Protection.Checks {
		question, answer := jobreport.CheckWords(c)
		remedy := g.If(c.Remedy != "", h.Div(h.Strong(g.Text("Remedy: ")), g.Text(c.Remedy)))
		rows = append(rows, h.Tr(ui.TextCell(ui.Capitalize(question)), h.Td(ui.Badge(answerTones[c.Answer], answer)),
			h.Td(h.Class("job-cause"), g.Text(ui.Capitalize(c.Message)), remedy)))
	}
	progress, rate := jobreport.Progress(v.lastAttempt(), v.clock.Now), jobreport.StepRate(v.Protection)
	facts := ui.Facts(
		g.If(progress != "", ui.Fact("Progress", g.Text(progress))),
		g.If(rate != "", ui.Fact("Step rate", g.Text(rate))))
	return ui.Section("Protection", h.ID("protection"), facts, ui.Table(columns("Check", "Answer", "Evidence"), rows))
}
