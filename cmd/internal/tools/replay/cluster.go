package replay

import (
	"cmp"
	"fmt"

	"go.yaml.in/yaml/v4"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/config"
	"github.com/muster-hpc/muster/cmd/internal/config/clusterfile"
	"github.com/muster-hpc/muster/cmd/internal/config/textfile"
	"github.com/muster-hpc/muster/cmd/internal/config/yamlproto"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/sched/simulate"
)

// nodesMost bounds the nodes of a cluster file: as the state machine does.
const nodesMost = 100_000

const (
	// maxNodeCPUs and maxNodeGPUs are what the state machine accepts of one node.
	maxNodeCPUs = 65_536
	maxNodeGPUs = 1_024
	// maxClusterGPUs bounds the simulator's memory: every GPU is a record.
	maxClusterGPUs = 1 << 20
)

// group is equal nodes in a cluster file.
type group struct {
	// Names is a host list.
	Names string
	CPUs  uint32
	// Memory has a unit: "512G". Empty means 1G for each CPU.
	Memory  string
	GPUs    uint32
	GPUType string
	// Block, Switches, Features and Profile are as agents report them.
	Block    string
	Switches string
	Features []string
	Profile  []string
}

// groupKeys are the keys of a group.
var groupKeys = []string{"names", "cpus", "memory", "gpus", "gpu_type", "block", "switches", "features", "profile"}

func readGroup(d *yamlproto.Document, n *yaml.Node) group {
	var g group
	for _, pair := range d.Pairs(n, yamlproto.Fold) {
		if yamlproto.IsNull(pair.Value) {
			continue
		}
		switch yamlproto.Fold(pair.Key) {
		case "names":
			g.Names = d.HostList(pair.Value)
		case "cpus":
			g.CPUs = d.Uint32(pair)
		case "memory":
			g.Memory = d.Text(pair.Value)
		case "gpus":
			g.GPUs = d.Uint32(pair)
		case "gputype":
			g.GPUType = d.Text(pair.Value)
		case "block":
			g.Block = d.Text(pair.Value)
		case "switches":
			g.Switches = d.Text(pair.Value)
		case "features":
			g.Features = d.Words(pair.Value)
		case "profile":
			g.Profile = d.Words(pair.Value)
		default:
			d.UnknownKey(pair, groupKeys)
		}
	}
	return g
}

func readDocument(what, path string) (*yamlproto.Document, error) {
	text, err := textfile.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read the %s: %w", what, err)
	}
	return yamlproto.Parse(path, text)
}

// ReadCluster reads a cluster file in JSON or YAML: a configuration, as controllers take it, with the fields "nodes" and "boot_time" besides. Without
// partitions there is one, "main", with all nodes.
func ReadCluster(path string) (*simulate.Cluster, error) {
	d, err := readDocument("cluster", path)
	if err != nil {
		return nil, err
	}
	c := &simulate.Cluster{Configuration: &apiv1.Configuration{}}
	extra := d.Decode(c.Configuration, "nodes", "boot_time")
	groups, hasNodes := extra["nodes"]
	if err := d.Err(); err != nil {
		return nil, err
	}
	if !hasNodes && len(c.Configuration.NodePools) == 0 {
		return nil, fmt.Errorf(`%s has no field "nodes": write for example "nodes": [{"names": "n[1-64]", "cpus": 96, "gpus": 8}]`, path)
	}
	c.Configuration.Version = ""
	clusterfile.NormalizePartitions(c.Configuration.Partitions)
	c.Configuration.ClusterName = cmp.Or(c.Configuration.ClusterName, "simulated")
	if len(c.Configuration.Partitions) == 0 {
		c.Configuration.Partitions = []*apiv1.Partition{{Name: "main", Nodes: "ALL", IsDefault: true}}
	}
	gpus := 0
	var items []*yaml.Node
	if hasNodes {
		items = d.Items(groups.Value)
	}
	for _, item := range items {
		g := readGroup(d, item)
		if err := d.Err(); err != nil {
			return nil, err
		}
		more, err := g.nodes()
		if err != nil {
			return nil, fmt.Errorf("%s:%d: nodes %q: %w", path, item.Line, g.Names, err)
		}
		if gpus += len(more) * int(g.GPUs); gpus > maxClusterGPUs {
			return nil, fmt.Errorf("%s has more than %d GPUs: simulate a smaller cluster", path, maxClusterGPUs)
		}
		if c.Nodes = append(c.Nodes, more...); len(c.Nodes) > nodesMost {
			return nil, fmt.Errorf("%s has more than %d nodes", path, nodesMost)
		}
	}
	if err := readPools(d, path, extra["boot_time"].Value, c); err != nil {
		return nil, err
	}
	if len(c.Nodes) == 0 {
		return nil, fmt.Errorf("%s has no nodes", path)
	}
	return c, nil
}

func (g *group) nodes() ([]*apiv1.NodeSpec, error) {
	if g.CPUs == 0 {
		return nil, fmt.Errorf("cpus is required")
	}
	if g.CPUs > maxNodeCPUs || g.GPUs > maxNodeGPUs {
		return nil, fmt.Errorf("a node has at most %d CPUs and %d GPUs, not %d and %d", maxNodeCPUs, maxNodeGPUs, g.CPUs, g.GPUs)
	}
	if n, err := notation.Count(g.Names); err == nil && n > nodesMost {
		return nil, fmt.Errorf("these are %d nodes; at most %d are possible", n, nodesMost)
	}
	names, err := notation.Expand(g.Names)
	if err != nil {
		return nil, err
	}
	memory := uint64(g.CPUs) << 10
	if g.Memory != "" {
		if memory, err = config.ParseMemory(g.Memory); err != nil {
			return nil, err
		}
	}
	base := &apiv1.NodeSpec{Cpus: g.CPUs, MemoryMb: memory, Block: g.Block, Switches: g.Switches, Features: g.Features, Profile: g.Profile, Declared: true}
	var gpus []*apiv1.Gpu // shared by the group's nodes
	for i := range g.GPUs {
		gpus = append(gpus, &apiv1.Gpu{Index: i, Type: g.GPUType})
	}
	var nodes []*apiv1.NodeSpec
	for _, name := range names {
		n := proto.CloneOf(base)
		n.Name, n.AgentAddress, n.TaskAddress, n.Gpus = name, name+":1", name, gpus
		nodes = append(nodes, n)
	}
	return nodes, nil
}

// ReadPolicy reads a policy file, the fields of muster.api.v1.Settings, over the settings of a cluster.
func ReadPolicy(path string, c *simulate.Cluster) error {
	d, err := readDocument("policy", path)
	if err != nil {
		return err
	}
	policy := &apiv1.Settings{}
	d.Decode(policy)
	if err := d.Err(); err != nil {
		return err
	}
	c.Configuration.Settings = cmp.Or(c.Configuration.Settings, &apiv1.Settings{})
	proto.Merge(c.Configuration.Settings, policy)
	return nil
}
