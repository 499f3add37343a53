package roles

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

func writeRoles(a *cli.App, roles []*apiv1.RoleStatus) {
	table := cli.Table{Header: []string{"ROLE", "KIND", "READY", "RESTARTS", "NOTE"}}
	for _, role := range roles {
		table.Add(role.Name, jobreport.RoleKind(role), jobreport.ReadyReplicas(role), fmt.Sprint(role.Restarts), jobreport.RoleNote(role))
	}
	table.Write(a.Out, a.Colour)
}

// AppendRoles adds the table of roles to a report on a job, if it has any. The report does without it if the controllers are too old.
func AppendRoles(ctx context.Context, a *cli.App, api *client.Client, job uint32) {
	if answer, _ := api.Jobs().GetRoles(ctx, &apiv1.GetRolesRequest{JobId: job}); len(answer.GetRoles()) > 0 {
		fmt.Fprintln(a.Out)
		writeRoles(a, answer.Roles)
	}
}

func writeReplicas(a *cli.App, job uint32, roles []*apiv1.RoleStatus) {
	if !slices.ContainsFunc(roles, func(role *apiv1.RoleStatus) bool { return len(role.Replicas) > 0 }) {
		return
	}
	table := cli.Table{Header: []string{"ROLE", "REPLICA", "STATE", "NODES", "ADDRESS", "STEP", "RESTARTS", "NOTE"}}
	for _, role := range roles {
		for _, replica := range role.Replicas {
			step := "-"
			if replica.StepId != nil {
				step = describe.StepName(&apiv1.Step{JobId: job, Id: *replica.StepId})
			}
			table.Add(role.Name, fmt.Sprint(replica.Id), notation.EnumName(replica.State),
				cmp.Or(replica.NodeList, "-"), cmp.Or(replica.Address, "-"), step, fmt.Sprint(replica.Restarts), replica.Message)
		}
	}
	fmt.Fprintln(a.Out)
	table.Write(a.Out, a.Colour)
}
