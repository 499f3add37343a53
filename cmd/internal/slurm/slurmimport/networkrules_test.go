package slurmimport

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestAnImportedSiteGetsWhatItsTopologyPluginEnforced(t *testing.T) {
	const (
		fabrics = "SwitchName=east Nodes=n[1-2]\nSwitchName=west Nodes=n[3-4]\n"
		blocks  = "BlockName=b1 Nodes=n[1-3]\nBlockName=b2 Nodes=n[4-6]\n"
		tree    = "TopologyPlugin=topology/tree\n"
		block   = "TopologyPlugin=topology/block\n"
	)
	for _, c := range []struct{ conf, topology, want, inReport string }{
		{tree, fabrics, "ALWAYS []", "a job stays below one top switch (one_fabric: always)"},
		{tree + "TopologyParam=Dragonfly", fabrics, "ALWAYS []", "TopologyParam=Dragonfly: a large job is packed"},
		{tree + "TopologyParam=RouteTree,topooptional", fabrics, "WITH_SWITCHES []", "only a job with --switches"},
		{tree, "SwitchName=east Switches=missing", "UNSPECIFIED []", "jobs may span fabrics and blocks"},
		{tree, fabrics + "BlockSizes=2", "ALWAYS []", "only a block topology uses it"},
		{block, blocks + "BlockSizes=2,8,4", "UNSPECIFIED [2 4 8]", "(block_sizes: [2 4 8])"},
		{block + "TopologyParam=TopoOptional", blocks, "UNSPECIFIED [3 6 12 24 48]", "an effect only on a tree"},
		{block, blocks + "BlockSizes=2,6", "UNSPECIFIED []", "BlockSizes=2,6: jobs may span blocks until block_sizes is set: block size 6 follows 2"},
		{block, blocks + "BlockSizes=two", "UNSPECIFIED []", `"two" is not a number of nodes`},
		{"TopologyPlugin=topology/3d_torus", fabrics, "UNSPECIFIED []", "it enforces no rule"},
		{"TopologyPlugin=topology/default", fabrics, "UNSPECIFIED []", "Slurm does not read it"},
		{"KillWait=7", blocks, "UNSPECIFIED []", "Slurm does not read it"},
	} {
		t.Chdir(t.TempDir())
		for name, text := range map[string]string{"slurm.conf": c.conf, "topology.conf": c.topology} {
			if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		result := importFiles(t, Sources{SlurmConf: "slurm.conf"})
		settings := result.Cluster.Settings
		got := strings.TrimPrefix(fmt.Sprint(settings.GetOneFabric(), " ", settings.GetBlockSizes()), "FABRIC_RULE_")
		if report := strings.Join(strings.Fields(result.Report()), " "); got != c.want || !strings.Contains(report, c.inReport) {
			t.Errorf("%s\n%s\ngives %q, want %q, and %q in\n%s", c.conf, c.topology, got, c.want, c.inReport, result.Report())
		}
	}
}

func TestAFatTreeKeepsItsFabricsApart(t *testing.T) {
	t.Chdir(t.TempDir())
	topology := "SwitchName=l1 Nodes=n1\nSwitchName=l2 Nodes=n2\nSwitchName=storage Nodes=n3\n" +
		"SwitchName=spine1 Switches=l[1-2]\nSwitchName=spine2 Switches=l[1-2]\n"
	for name, text := range map[string]string{"slurm.conf": "TopologyPlugin=topology/tree", "topology.conf": topology} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	result := importFiles(t, Sources{SlurmConf: "slurm.conf"})
	got := fmt.Sprint(result.Cluster.Settings.GetOneFabric())
	for _, s := range result.Cluster.Topology {
		got += fmt.Sprintf(" %s:%s%s", s.Name, s.Nodes, s.Switches)
	}
	if want := "FABRIC_RULE_ALWAYS l1:n1 l2:n2 storage:n3 spine2:l[1-2]"; got != want || !strings.Contains(result.Report(), "several parents") {
		t.Errorf("got %s, want %s, and\n%s", got, want, result.Report())
	}
}
