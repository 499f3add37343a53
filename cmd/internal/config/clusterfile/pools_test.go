package clusterfile

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const poolFile = `node_pools:
  - name: gpu
    shape:
      cpus: 8
      memory: 64G
    max_nodes: 4
    idle_time: 10m
    max_replacements_per_hour: 0
    keep_nodes: gpu-1,gpu-2
    local: {}
`

func clusterWithPool() *apiv1.GetConfigurationResponse {
	return &apiv1.GetConfigurationResponse{Configuration: &apiv1.Configuration{
		ClusterName: "lab", Partitions: []*apiv1.Partition{{Name: "all", Nodes: "ALL"}},
		NodePools: []*apiv1.NodePool{{
			Name: "gpu", Shape: &apiv1.NodeShape{Cpus: 8, MemoryMb: 65536}, MaxNodes: 4, IdleTimeS: 600, KeepNodes: "gpu-1,gpu-2",
			MaxReplacementsPerHour: proto.Uint32(0), Provider: &apiv1.NodePool_Local{Local: &apiv1.LocalProvider{}},
		}},
	}}
}

func TestPoolsArePrintedAsTheyAreWritten(t *testing.T) {
	if printed := Format(Export(clusterWithPool()), false); !strings.Contains(printed, poolFile) {
		t.Errorf("printed:\n%s", printed)
	}
	plan, err := parse(t, poolFile).Plan(clusterWithPool(), true)
	must(t, err)
	if len(plan.Changes) > 0 {
		t.Errorf("the same pool differs: %v", plan.Changes)
	}
}

func TestOnlyPruningTheirSectionRemovesPools(t *testing.T) {
	for _, test := range []struct {
		text  string
		prune bool
		pools int
	}{
		{"partitions: [{name: other, nodes: ALL}]", true, 1},
		{"settings: {kill_grace: 7s}\nnode_pools: []", false, 1},
		{"node_pools: [{name: cpu, local: {}}]", false, 2},
		{"node_pools: []", true, 0},
	} {
		plan, err := parse(t, test.text).Plan(clusterWithPool(), test.prune)
		must(t, err)
		if sent := plan.Request().Configuration; sent == nil || len(sent.NodePools) != test.pools {
			t.Errorf("%+v sends %v", test, sent)
		}
	}
}

func TestChangeOfAPoolIsShownByKey(t *testing.T) {
	plan, err := parse(t, strings.Replace(poolFile, "64G", "1T", 1)).Plan(clusterWithPool(), false)
	must(t, err)
	if len(plan.Changes) != 1 || plan.Changes[0].String() != "~ pool gpu\n    ~ shape.memory: 64G -> 1T" {
		t.Errorf("got %v", plan.Changes)
	}
}

func TestPoolWithTwoProvidersIsRefused(t *testing.T) {
	_, err := Parse("cluster.yaml", poolFile+"    kubernetes: {pod_template: gpu}\n")
	wantError(t, err, `cluster.yaml:11: kubernetes: the provider is already set by "local"`)
}
