package nodemap

import (
	"slices"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/page"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// renderRepairs shows the repair that is not finished, and the actions that were tried, newest first.
func renderRepairs(r *page.Request, node *apiv1.Node) g.Node {
	state := node.Repair.GetState()
	isTrying := state == apiv1.NodeRepair_STATE_ACTING || state == apiv1.NodeRepair_STATE_TESTING
	var rows []g.Node
	for i, tried := range slices.Backward(node.Repairs) {
		outcome := "Returned to service"
		if tried.FailureMessage != "" {
			outcome = "Failed: " + tried.FailureMessage
		} else if isTrying && i == len(node.Repairs)-1 {
			outcome = "In progress"
		}
		rows = append(rows, h.Tr(h.Td(r.Clock.Time(tried.Time)), h.Td(ui.Code(tried.Fault)), ui.TextCell(nameAction(tried.Kind)), ui.TextCell(outcome)))
	}
	history := g.If(len(rows) > 0, ui.Table([]ui.Column{{Label: "Time"}, {Label: "Fault"}, {Label: "Action"}, {Label: "Outcome"}}, rows))
	return g.If(node.Repair != nil || len(rows) > 0, ui.Section("Automatic repairs", h.ID("node-repairs"), renderOpenRepair(r, node.Repair), history))
}

func renderOpenRepair(r *page.Request, repair *apiv1.NodeRepair) g.Node {
	if repair == nil {
		return nil
	}
	badge := ui.Badge(ui.Warning, ui.EnumWords(repair.State.String(), "STATE_"))
	if repair.State == apiv1.NodeRepair_STATE_NEEDS_PERSON {
		badge = ui.Badge(ui.Bad, "Needs a person")
	}
	return ui.Facts(
		ui.Fact("State", badge, g.Text(" since "), r.Clock.Time(repair.Time)),
		ui.Fact("Fault", ui.Code(repair.Fault), g.Text(" "+repair.FaultMessage)),
		g.If(repair.Action != nil, ui.Fact("Action", g.Text(nameAction(repair.Action.GetKind())))),
		g.If(repair.Deadline != nil, ui.Fact("Times out", r.Clock.Ago(repair.Deadline))),
		g.If(repair.FailureMessage != "", ui.Fact("Last failure", g.Text(repair.FailureMessage))))
}

func nameAction(kind apiv1.RepairAction_Kind) string {
	if kind == apiv1.RepairAction_KIND_GPU_RESET {
		return "GPU reset"
	}
	return ui.EnumWords(kind.String(), "KIND_")
}
