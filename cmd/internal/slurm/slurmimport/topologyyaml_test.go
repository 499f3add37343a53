package slurmimport

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

const (
	treeYAML = `- topology: fabric
  cluster_default: %t
  tree:
    switches:
      - {switch: top, children: "s[1-2]"}
      - switch: s1
        nodes: n[1-2]
      - switch: s2
        nodes: n[3-4]
`
	blockYAML = `- topology: racks
  cluster_default: true
  block:
    block_sizes: [2, 4]
    blocks:
      - block: b1
        nodes: n[1-2]
      - block: spare
`
)

func writeTopologySite(t *testing.T, topology string) {
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{
		"slurm.conf": "TopologyPlugin=topology/tree", "topology.conf": "SwitchName=old Nodes=n[1-4]", "topology.yaml": topology,
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestTheDefaultTopologyOfTheYAMLFileIsConverted(t *testing.T) {
	for _, c := range []struct{ yaml, named, want, inReport string }{
		{yaml: fmt.Sprintf(treeYAML, true) + blockYAML, want: "top::s[1-2]:false s1:n[1-2]::false s2:n[3-4]::false ", inReport: ":10: topology=racks: a cluster has one"},
		{yaml: fmt.Sprintf(treeYAML, false) + blockYAML, want: "b1:n[1-2]::true ", inReport: "(block_sizes: [2 4])"},
		{yaml: "- {topology: r, cluster_default: true, ring: {rings: []}}", inReport: ":1: ring=...: only trees and blocks"},
		{yaml: "- {topology: f, cluster_default: true, flat: true}", inReport: "topology.conf: topology.yaml is used instead"},
		{yaml: blockYAML, named: "topology.conf", want: "old:n[1-4]::false ", inReport: "names another file"},
	} {
		writeTopologySite(t, c.yaml)
		result := importFiles(t, Sources{SlurmConf: "slurm.conf", TopologyConf: c.named})
		got := ""
		for _, s := range result.Cluster.Topology {
			got += fmt.Sprintf("%s:%s:%s:%t ", s.Name, s.Nodes, s.Switches, s.Block)
		}
		if got != c.want || !strings.Contains(result.Report(), c.inReport) {
			t.Errorf("%s\ngives %q, want %q, and %q in\n%s", c.yaml, got, c.want, c.inReport, result.Report())
		}
	}
}

func TestAMalformedTopologyNamesItsLine(t *testing.T) {
	for _, text := range []string{"SwitchName=s Nodes=n1", "- tree: {}", "- {topology: t, cluster_default: true, tree: {switches: [{nodes: n1}]}}"} {
		writeTopologySite(t, text)
		if _, err := Import(Sources{SlurmConf: "slurm.conf"}); err == nil || !strings.Contains(err.Error(), "topology.yaml:1") {
			t.Errorf("%s gives %v", text, err)
		}
	}
}
