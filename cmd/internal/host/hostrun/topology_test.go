package hostrun

import (
	"os"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
)

func TestTheFirstBlockLabelAndTheFullestListOfSwitchesCount(t *testing.T) {
	topology := Topology{BlockLabels: []string{"clique", "rack"}, SwitchLabels: []string{"core,spine,leaf", "site,spine,rack"}}
	for want, labels := range map[[2]string]map[string]string{
		{"", ""}:           {"other": "x"},
		{"u-1", "c.s.l-2"}: {"clique": "u.1", "core": "c", "spine": "s", "leaf": "l.2"},
		{"r", "s.r"}:       {"clique": "", "spine": "s", "rack": "r"},
	} {
		if block, switches := topology.place(labels); [2]string{block, switches} != want {
			t.Errorf("%v: block %q and switches %q, want %q", labels, block, switches, want)
		}
	}
}

func TestTheChartsDefaultsUnderstandTopographAndOracleCloud(t *testing.T) {
	text, err := os.ReadFile("../../../../ops/deploy/helm/muster/values.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var values struct {
		Topology struct {
			BlockLabels  []string   `yaml:"blockLabels"`
			SwitchLabels [][]string `yaml:"switchLabels"`
		}
	}
	if err := yaml.Unmarshal(text, &values); err != nil {
		t.Fatal(err)
	}
	topology := Topology{BlockLabels: values.Topology.BlockLabels}
	for _, levels := range values.Topology.SwitchLabels {
		topology.SwitchLabels = append(topology.SwitchLabels, strings.Join(levels, ","))
	}
	const tier, oci = "fabric.topograph.run/tier-", "oci.oraclecloud.com/rdma."
	for want, labels := range map[[2]string]map[string]string{
		{"d", "core.spine.leaf"}: {"accelerator.topograph.run/domain": "d", tier + "0": "leaf", tier + "1": "spine", tier + "2": "core"},
		{"l", "n.l"}:             {oci + "network_block_id": "n", oci + "local_block_id": "l"},
		{"", ""}:                 {oci + "network_block_id": "no-imds-data", oci + "local_block_id": "no-imds-data"},
	} {
		if block, switches := topology.place(labels); [2]string{block, switches} != want {
			t.Errorf("%v: block %q and switches %q, want %q", labels, block, switches, want)
		}
	}
}
