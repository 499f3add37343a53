package scontrol

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// controllerPing says whether a controller answers.
type controllerPing struct {
	name string
	// mode is "primary", "backup1", and so on.
	mode string
	isUp bool
}

func (p controllerPing) state() string {
	if p.isUp {
		return "UP"
	}
	return "DOWN"
}

// listPings returns the controllers, the leader first as the primary.
func listPings(members []*apiv1.Member) []controllerPing {
	sorted := slices.SortedStableFunc(slices.Values(members), func(a, b *apiv1.Member) int {
		return cmp.Or(bit(b.GetLeader())-bit(a.GetLeader()), cmp.Compare(a.GetName(), b.GetName()))
	})
	pings := make([]controllerPing, len(sorted))
	for i, m := range sorted {
		follows := m.GetAppliedIndex() > 0 && m.GetQuarantine() == ""
		pings[i] = controllerPing{name: m.GetName(), mode: "primary", isUp: m.GetLeader() || follows}
		if i > 0 {
			pings[i].mode = fmt.Sprintf("backup%d", i)
		}
	}
	return pings
}

// pingLines returns a line for each controller, and whether there is a leader.
func pingLines(members []*apiv1.Member) (lines []string, up bool) {
	for _, p := range listPings(members) {
		lines = append(lines, fmt.Sprintf("Slurmctld(%s) at %s is %s", p.mode, p.name, p.state()))
	}
	return lines, slices.ContainsFunc(members, (*apiv1.Member).GetLeader)
}

// pingDocument gives every controller the latency of the one call that asked about them all.
func pingDocument(members []*apiv1.Member, latency time.Duration) document.Object {
	pings := []document.Object{}
	for i, p := range listPings(members) {
		pings = append(pings, document.Object{
			{Key: "hostname", Value: p.name},
			{Key: "pinged", Value: p.state()},
			{Key: "responding", Value: p.isUp},
			{Key: "latency", Value: latency.Microseconds()},
			{Key: "mode", Value: p.mode},
			{Key: "primary", Value: i == 0},
		})
	}
	return document.Object{{Key: "pings", Value: pings}}
}

func ping(ctx context.Context, c *call) error {
	json := c.options.Has("json")
	cluster, err := c.clusterToShow(ctx)
	if err != nil {
		return err
	}
	began := c.s.Now()
	answer, err := cluster.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil {
		if !json {
			fmt.Fprintln(c.s.Stdout, "Slurmctld(primary) is DOWN")
		}
		return c.explainAs("slurm_ping error", err)
	}
	lines, up := pingLines(answer.GetMembers())
	if json {
		err = c.printJSON(cluster.ClusterName(), pingDocument(answer.GetMembers(), c.s.Now().Sub(began)))
	} else {
		fmt.Fprintln(c.s.Stdout, strings.Join(lines, "\n"))
	}
	if !up {
		return errSilent
	}
	return err
}
