package sacctmgr

import (
	"context"
	"fmt"
	"net"
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/format"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// protocolVersion is the number by which Slurm 24.11 names its protocol. Scripts derive the release from it.
const protocolVersion = "10752"

// clusterColumns are those of "show cluster". The controller is the one that is presumed to lead.
func (c *call) clusterColumns() []column {
	var host, port string
	if addresses := c.cluster.Controllers(); len(addresses) > 0 {
		host, port, _ = net.SplitHostPort(addresses[0]) // both stay empty for an address without a port
	}
	fixed := func(name string, width int, text string) column {
		return column{Name: name, Width: width, Value: func(*row) string { return text }}
	}
	return append(associationColumns(), fixed("ControlHost", 15, host), fixed("ControlPort", 12, port), fixed("RPC", 5, protocolVersion))
}

// unsetColumns are fields of Slurm for what Muster does not have. They are empty, as in a Slurm cluster that does not use them.
func unsetColumns() []column {
	var columns []column
	for _, name := range []string{
		"Comment", "Flags", "Def WCKey", "GrpJobsAccrue", "MaxJobsAccrue", "MaxJobsAccruePA", "MaxJobsAccruePU", "MinPrioThres",
		"MaxTRESRunMins", "MinCPUs", "GrpCPURunMins", "LimitFactor", "Federation", "Features",
	} {
		columns = append(columns, blank(name, max(10, len(name))))
	}
	return append(columns, blank("MaxTRESRunMinsPA", 22), blank("MaxTRESRunMinsPU", 22))
}

// trackedResource is a TRES with the id that it has in Slurm, and in sacct --json.
type trackedResource struct {
	kind, name string
	id         int
}

var trackedResources = []trackedResource{{"cpu", "", 1}, {"mem", "", 2}, {"node", "", 4}, {"billing", "", 5}, {"gres", "gpu", 1001}}

// showTres lists the resources that accounting tracks.
func (c *call) showTres(w *spec) int {
	fields, isCustom := take(&w.where, "format", "fields")
	if !isCustom {
		fields = "Type,Name,ID"
	}
	kinds, byKind := take(&w.where, "type")
	if len(w.where) > 0 {
		fmt.Fprintf(c.s.Stderr, " Unknown condition: %s=%s\n", w.where[0].key, w.where[0].value)
		return 1
	}
	rows := slices.DeleteFunc(slices.Clone(trackedResources), func(r trackedResource) bool {
		return (byKind && !among(kinds, r.kind)) || (len(w.names) > 0 && !slices.Contains(w.names, r.name))
	})
	if c.options.Has("json") {
		objects := []document.Object{}
		for _, r := range rows {
			objects = append(objects, document.Object{{Key: "type", Value: r.kind}, {Key: "name", Value: r.name}, {Key: "id", Value: r.id}, {Key: "count", Value: 0}})
		}
		return document.Print(c.s, c.cluster.ClusterName(), document.Object{{Key: "TRES", Value: objects}})
	}
	layout, err := format.NewList([]format.Named[trackedResource]{
		{Name: "Type", Width: 8, Value: func(r trackedResource) string { return r.kind }},
		{Name: "Name", Width: 15, Value: func(r trackedResource) string { return r.name }},
		{Name: "ID", Width: 6, Value: func(r trackedResource) string { return fmt.Sprint(r.id) }},
	}, fields, c.options)
	if err == nil {
		err = layout.Write(c.s.Stdout, rows)
	}
	if err != nil {
		return c.s.Wrong(err)
	}
	return 0
}

// ping reports whether accounting answers. The controllers do slurmdbd's work.
func (c *call) ping(ctx context.Context) int {
	cluster, err := c.s.Cluster(ctx)
	if err == nil {
		_, err = cluster.Accounts().ListAccounts(ctx, &apiv1.ListAccountsRequest{})
	}
	if err != nil {
		c.s.Errorf("%s", c.s.Sentence(err))
		fmt.Fprintln(c.s.Stdout, "slurmdbd(primary) is DOWN")
		return 1
	}
	fmt.Fprintf(c.s.Stdout, "slurmdbd(primary) at %s is UP\n", cluster.ClusterName())
	return 0
}
