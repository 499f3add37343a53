package scontrol

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/proto/fabric"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// showTopology writes the switches and blocks, as configured or reported by nodes; with a name those of that node, switch or block.
func showTopology(ctx context.Context, c *call, word string) error {
	cluster, err := c.cluster(ctx)
	if err != nil {
		return err
	}
	answer, err := cluster.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil {
		return c.explainAs("slurm_load_topo error", err)
	}
	list, err := fetch.ListNodes(ctx, cluster, false)
	if err != nil {
		return c.fail(fetch.Error("slurm_load_node", err))
	}
	var switches []fabric.Switch
	for _, w := range answer.GetConfiguration().GetSettings().GetSwitches() {
		switches = append(switches, fabric.Switch{Name: w.GetName(), Nodes: w.GetNodes(), Switches: w.GetSwitches(), Block: w.GetBlock()})
	}
	network, err := fabric.New(switches)
	if err != nil {
		return err
	}
	places := map[string]fabric.Place{}
	for _, n := range list.Nodes {
		spec := n.GetSpec()
		places[spec.GetName()] = network.Place(spec.GetName(), fabric.Reported(spec.GetSwitches(), spec.GetBlock()))
	}
	lines := topologyLines(places, word)
	if len(lines) == 0 {
		if word != "" {
			return fmt.Errorf("no switch or block is named %s, and no node of that name is at one", word)
		}
		lines = []string{"No topology information available"}
	}
	fmt.Fprintln(c.s.Stdout, strings.Join(lines, "\n"))
	return nil
}

// part is a switch or block with its nodes.
type part struct {
	name         string
	nodes, below []string
	level        int // of a switch: 0 for those of nodes
}

func (p *part) has(word string) bool {
	return word == "" || p.name == word || slices.Contains(p.nodes, word)
}

// topologyLines writes switches by level, and then blocks.
func topologyLines(places map[string]fabric.Place, word string) []string {
	switches, blocks := map[string]*part{}, map[string]*part{}
	get := func(in map[string]*part, name string) *part {
		if in[name] == nil {
			in[name] = &part{name: name}
		}
		return in[name]
	}
	names := slices.Collect(maps.Keys(places))
	notation.Sort(names)
	for _, node := range names {
		at := places[node]
		for i, name := range at.Switches {
			s := get(switches, name)
			s.nodes, s.level = append(s.nodes, node), max(s.level, len(at.Switches)-1-i)
			if i+1 < len(at.Switches) && !slices.Contains(s.below, at.Switches[i+1]) {
				s.below = append(s.below, at.Switches[i+1])
			}
		}
		if at.Block != "" {
			b := get(blocks, at.Block)
			b.nodes = append(b.nodes, node)
		}
	}
	var lines []string
	for _, s := range sorted(switches) {
		if !s.has(word) {
			continue
		}
		line := fmt.Sprintf("SwitchName=%s Level=%d LinkSpeed=1 Nodes=%s", s.name, s.level, notation.Fold(s.nodes))
		if len(s.below) > 0 {
			line += " Switches=" + notation.Fold(s.below)
		}
		lines = append(lines, line)
	}
	for i, b := range sorted(blocks) {
		if b.has(word) {
			lines = append(lines, fmt.Sprintf("BlockName=%s BlockIndex=%d Nodes=%s BlockSize=%d", b.name, i, notation.Fold(b.nodes), len(b.nodes)))
		}
	}
	return lines
}

func sorted(parts map[string]*part) []*part {
	return slices.SortedFunc(maps.Values(parts), func(a, b *part) int { return cmp.Or(a.level-b.level, notation.Compare(a.name, b.name)) })
}
