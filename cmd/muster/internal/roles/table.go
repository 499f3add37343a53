package roles

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// WriteRoles prints a table with one row for each role.
func WriteRoles(a *cli.App, roles []*apiv1.RoleStatus) {
	table := cli.Table{Header: []string{"ROLE", "KIND", "READY", "RESTARTS", "NOTE"}}
	for _, role := range roles {
		kind, ready := "work", fmt.Sprintf("%d/%d", role.Ready, role.Wanted)
		if role.Service {
			kind = "service"
		}
		note := Note(role)
		if role.IsOver && len(role.Replicas) == 0 {
			ready, note = "-", ""
		}
		table.Add(role.Name, kind, ready, fmt.Sprint(role.Restarts), note)
	}
	table.Write(a.Out, a.Colour)
}

// Note says what a role is waiting for, or what went wrong with it; "" if nothing.
func Note(role *apiv1.RoleStatus) string {
	var notes []string
	if role.Message != "" {
		notes = append(notes, role.Message)
	}
	if role.IsChanging {
		notes = append(notes, "replicas are being added, removed or replaced")
	}
	if role.UpdateMessage != "" {
		notes = append(notes, "the last update has failed: "+role.UpdateMessage)
	}
	return strings.Join(notes, "; ")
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
				step = fmt.Sprintf("%d.%d", job, *replica.StepId)
			}
			table.Add(role.Name, fmt.Sprint(replica.Id), strings.TrimPrefix(replica.State.String(), "REPLICA_STATE_"),
				cmp.Or(replica.NodeList, "-"), cmp.Or(replica.Address, "-"), step, fmt.Sprint(replica.Restarts), replica.Message)
		}
	}
	fmt.Fprintln(a.Out)
	table.Write(a.Out, a.Colour)
}
