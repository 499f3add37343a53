package nodemap

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"connectrpc.com/connect/v2"
	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/page"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/proto/notation"
)

func renderActions(r *page.Request, nodes string, isResumable bool) g.Node {
	return g.If(r.Viewer.IsOperator(), ui.Actions(
		ui.ButtonLink(ui.WithQuery(drainPath, nil, "nodes", nodes), "Drain…"),
		g.If(isResumable, ui.ButtonLink(ui.WithQuery(resumePath, nil, "nodes", nodes), "Resume…"))))
}

// planDrain also resolves a block or switch, so that a form names exactly the nodes that were shown.
func planDrain(r *page.Request, nodes string) (*apiv1.PlanDrainResponse, error) {
	if !r.Viewer.IsOperator() {
		return nil, connect.NewError(connect.CodePermissionDenied, "only an operator may drain or resume nodes; ask one")
	}
	return apiv1connect.NewPlanServiceClient(r.API).PlanDrain(r.Context(), &apiv1.PlanDrainRequest{Nodes: nodes})
}

// linkNodes returns the page of one node, or the map of a host list.
func linkNodes(list string) string {
	if strings.ContainsAny(list, "[,") {
		return ui.WithQuery(ui.NodesPath, nil, "nodes", list)
	}
	return ui.NodeURL(list)
}

func confirmDrain(r *page.Request) (page.Response, error) {
	return renderDrainForm(r, r.Query().Get("nodes"), "0", nil)
}

// renderDrainForm shows the notice, which may be nil, above the reason.
func renderDrainForm(r *page.Request, nodes, within string, notice g.Node) (page.Response, error) {
	plan, err := planDrain(r, nodes)
	if err != nil {
		return page.Response{}, err
	}
	return r.Confirm(page.Confirmation{
		Title: "Drain " + plan.NodeList + "?", Details: renderCost(plan, r.Clock), Action: drainPath, Button: "Drain", Back: linkNodes(plan.NodeList),
		Fields: g.Group{
			ui.HiddenField("nodes", plan.NodeList),
			notice,
			ui.TextField("Reason, shown to all users", "reason", "", h.Required(), h.MaxLength("1024")),
			ui.SelectField("Running jobs", "within", within, ui.Option{Value: "0", Label: "Let them finish"},
				ui.Option{Value: "600", Label: "Notify them now, and stop them in 10 minutes"},
				ui.Option{Value: "3600", Label: "Notify them now, and stop them in 1 hour"}),
			g.If(len(plan.Running) > 0, ui.Muted("An elastic job or a replica group moves off earlier, when other nodes are free.")),
		},
	}), nil
}

func confirmResume(r *page.Request) (page.Response, error) {
	plan, err := planDrain(r, r.Query().Get("nodes"))
	if err != nil {
		return page.Response{}, err
	}
	return r.Confirm(page.Confirmation{
		Title: "Resume " + plan.NodeList + "?", Action: resumePath, Button: "Resume", Back: linkNodes(plan.NodeList),
		Details: h.P(g.Text("The nodes get jobs again while they are up, even if a health check drained them. " +
			"A deadline for their jobs is lifted, and a reboot that is not yet issued is cancelled.")),
		Fields: ui.HiddenField("nodes", plan.NodeList),
	}), nil
}

func drainNodes(r *page.Request) (page.Response, error) {
	within, err := strconv.ParseUint(r.FormValue("within"), 10, 32)
	if err != nil {
		return page.Response{}, page.BadRequest("the form does not say when running jobs stop; open it again")
	}
	reason := strings.TrimSpace(r.FormValue("reason"))
	if reason == "" {
		notice := ui.Notice(ui.Bad, g.Text("Nothing was drained. Enter a reason, such as \"replace fan\"."))
		response, err := renderDrainForm(r, r.FormValue("nodes"), r.FormValue("within"), notice)
		response.Status = http.StatusBadRequest
		return response, err
	}
	return updateNodes(r, &apiv1.UpdateNodesRequest{
		Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}, Reason: reason, EndWorkAfterS: uint32(within)})
}

func resumeNodes(r *page.Request) (page.Response, error) {
	return updateNodes(r, &apiv1.UpdateNodesRequest{Change: &apiv1.UpdateNodesRequest_Resume{Resume: true}})
}

func updateNodes(r *page.Request, request *apiv1.UpdateNodesRequest) (page.Response, error) {
	list := r.FormValue("nodes")
	names, err := notation.Expand(list)
	if err != nil || len(names) == 0 {
		return page.Response{}, page.BadRequest(fmt.Sprintf("%q is not a host list such as n[1-4]", list))
	}
	request.RequestId, request.Names = r.RequestID(), names
	answer, err := apiv1connect.NewClusterServiceClient(r.API).UpdateNodes(r.Context(), request)
	if err != nil {
		return page.Response{}, err
	}
	if len(answer.Refusals) == 0 && len(answer.Warnings) == 0 {
		return page.Redirect(linkNodes(list)), nil
	}
	title := fmt.Sprintf("Refused for %s of %s", ui.Number(len(answer.Refusals)), ui.Count(len(names), "node"))
	if len(answer.Refusals) == 0 {
		title = "Drained " + ui.Count(len(names), "node")
	}
	return page.Response{Title: title, Static: true, Body: g.Group{
		ui.Heading(title, ui.Actions(ui.ButtonLink(linkNodes(list), "Show the nodes"))),
		g.Map(answer.Refusals, func(refusal *apiv1.ErrorDetail) g.Node { return ui.Notice(ui.Bad, g.Text(refusal.Sentence)) }),
		g.Map(answer.Warnings, func(warning string) g.Node { return ui.Notice(ui.Warning, g.Text(ui.Capitalize(warning))) }),
	}}, nil
}
