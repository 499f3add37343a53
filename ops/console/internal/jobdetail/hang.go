package jobdetail

import (
	"cmp"
	"fmt"
	"strings"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// hang shows what the nodes of a hung attempt answered. A report has up to 50 KB, so of earlier attempts only the chosen one has it.
func (v *view) hang(attempt *apiv1.Attempt) g.Node {
	report, number := cmp.Or(attempt.LastInspection, attempt.Hang), fmt.Sprint(attempt.Number)
	isRecent := attempt.Number+openAttempts > v.lastAttempt().Number
	switch {
	case report == nil:
		return nil
	case report.Deadline != nil:
		return h.Div(g.Textf("Inspecting a hang: waiting for %s.", ui.Count(len(report.Unanswered), "node")))
	case !isRecent && attempt.Number != v.stepsAttempt:
		return h.Div(ui.Link(v.link(attemptParameter, number, stepParameter, "", rankParameter, "")+"#hang-"+number, "Hang report"))
	}
	title := "Hang report"
	if report.StepId != nil {
		title += " of step " + stepWord(*report.StepId)
	}
	var odd, others g.Group
	for _, group := range report.Groups {
		if group.IsOdd {
			odd = append(odd, renderStackGroup(group))
		} else {
			others = append(others, renderStackGroup(group))
		}
	}
	return h.Details(h.Class("job-hang"), h.ID("hang-report-"+number), h.Summary(g.Text(title)), h.Div(h.ID("hang-"+number),
		g.If(report.Message != "", h.P(g.Text(sentence(report.Message)))),
		h.P(g.Text("Last progress: "), v.clock.Time(report.LastTime), g.If(report.HighestStep > 0, g.Text(", at step "+ui.Number(report.HighestStep)))),
		g.If(len(report.Behind) > 0, h.Ul(h.Aria("label", "Ranks behind"), g.Map(report.Behind, v.renderRankBehind))),
		g.If(len(report.Lags) > 0, h.Ul(h.Aria("label", "Ranks that NCCL waits for"), g.Map(report.Lags, renderLag))),
		odd, others,
		g.If(len(report.Unanswered) > 0, h.P(g.Text(ui.Count(len(report.Unanswered), "node")+" did not answer."))),
		g.If(report.NoStacksMessage != "", h.P(ui.Muted("Stacks are missing: "+report.NoStacksMessage)))))
}

func (v *view) renderRankBehind(rank *apiv1.RankProgress) g.Node {
	return h.Li(g.Textf("Rank %d on ", rank.Rank), ui.NodeLink(rank.Node), g.Textf(" is behind, at step %s since ", ui.Number(rank.Step)), v.clock.Time(rank.Time))
}

func renderLag(lag *apiv1.CollectiveLag) g.Node {
	state := " is behind in NCCL's collectives, by " + ui.Number(lag.Collectives)
	if lag.Collectives == 0 {
		state = " does not answer NCCL"
	}
	return h.Li(g.Textf("Rank %d on ", lag.Rank), ui.NodeLink(lag.Node), g.Text(state))
}

func renderStackGroup(group *apiv1.StackGroup) g.Node {
	heading := h.P(g.If(group.IsOdd, g.Group{ui.Badge(ui.Bad, "Differs"), g.Text(" ")}), g.Text("Nodes "), ui.Code(group.NodeList))
	return g.Group{heading, g.Map(group.Stacks, func(stack *apiv1.Stack) g.Node {
		label := "Processes: " + ui.Number(stack.Processes)
		if len(stack.Ranks) > 0 {
			label += "; ranks: " + strings.Trim(fmt.Sprint(stack.Ranks), "[]")
		}
		return h.Div(ui.Muted(label), h.Pre(h.Class("job-last-lines"), h.TabIndex("0"), g.Text(plainText([]byte(stack.Frames)))))
	})}
}
