package jobdetail

import (
	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// roles shows the readiness of a job's roles; nothing for a job without any.
func (v *view) roles() g.Node {
	const title = "Roles"
	if len(v.Job.Spec.Roles) == 0 {
		return nil
	}
	answer, err := apiv1connect.NewJobServiceClient(v.request.API).GetRoles(v.request.Context(), &apiv1.GetRolesRequest{JobId: v.Job.Id})
	if err != nil {
		return ui.Section(title, h.ID("roles"), unavailable("roles", err))
	}
	heads := []ui.Column{{Label: "Role"}, {Label: "Kind"}, {Label: "Ready", Numeric: true}, {Label: "Restarts", Numeric: true}, {Label: "Note"}}
	return ui.Section(title, h.ID("roles"), ui.Table(heads, g.Map(answer.Roles, func(role *apiv1.RoleStatus) g.Node {
		return h.Tr(ui.TextCell(role.Name), ui.TextCell(jobreport.RoleKind(role)), ui.NumberCell(jobreport.ReadyReplicas(role)),
			ui.NumberCell(ui.Number(role.Restarts)), h.Td(h.Class("job-cause"), g.Text(jobreport.RoleNote(role))))
	})))
}
