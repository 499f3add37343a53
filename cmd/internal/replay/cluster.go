package replay

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/config"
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
	Names string `json:"names"`
	CPUs  uint32 `json:"cpus"`
	// Memory has a unit: "512G". Empty means 1G for each CPU.
	Memory  string `json:"memory"`
	GPUs    uint32 `json:"gpus"`
	GPUType string `json:"gpu_type"`
	// Block, Switches, Features and Profile are as agents report them.
	Block    string   `json:"block"`
	Switches string   `json:"switches"`
	Features []string `json:"features"`
	Profile  []string `json:"profile"`
}

// ReadCluster reads a cluster file: a configuration, as controllers take it, with a field "nodes" besides. Without partitions there is one, "main", with
// all nodes.
func ReadCluster(path string) (*simulate.Cluster, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read the cluster: %w", err)
	}
	c, err := parseCluster(text)
	if err != nil {
		return nil, fmt.Errorf("%s is not a valid cluster file: %w", path, err)
	}
	return c, nil
}

func parseCluster(text []byte) (*simulate.Cluster, error) {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(text, &fields); err != nil {
		return nil, err
	}
	var groups []group
	decoder := json.NewDecoder(bytes.NewReader(fields["nodes"]))
	decoder.DisallowUnknownFields()
	if len(fields["nodes"]) == 0 {
		return nil, fmt.Errorf(`it has no field "nodes": write for example "nodes": [{"names": "n[1-64]", "cpus": 96, "gpus": 8}]`)
	}
	if err := decoder.Decode(&groups); err != nil {
		if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && wrong.Type.Kind() == reflect.Uint32 {
			return nil, fmt.Errorf("nodes: %s is a %s; write a whole number, at most %d CPUs and %d GPUs", wrong.Field, wrong.Value, maxNodeCPUs, maxNodeGPUs)
		}
		return nil, fmt.Errorf("nodes: %w", err)
	}
	delete(fields, "nodes")
	rest, err := json.Marshal(fields)
	if err != nil {
		return nil, err
	}
	c := &simulate.Cluster{Configuration: &apiv1.Configuration{}}
	if err := protojson.Unmarshal(rest, c.Configuration); err != nil {
		return nil, err
	}
	if c.Configuration.ClusterName == "" {
		c.Configuration.ClusterName = "simulated"
	}
	if len(c.Configuration.Partitions) == 0 {
		c.Configuration.Partitions = []*apiv1.Partition{{Name: "main", Nodes: "ALL", IsDefault: true}}
	}
	gpus := 0
	for _, g := range groups {
		more, err := g.nodes()
		if err != nil {
			return nil, fmt.Errorf("nodes %q: %w", g.Names, err)
		}
		if gpus += len(more) * int(g.GPUs); gpus > maxClusterGPUs {
			return nil, fmt.Errorf("it has more than %d GPUs: simulate a smaller cluster", maxClusterGPUs)
		}
		if c.Nodes = append(c.Nodes, more...); len(c.Nodes) > nodesMost {
			return nil, fmt.Errorf("it has more than %d nodes", nodesMost)
		}
	}
	if len(c.Nodes) == 0 {
		return nil, fmt.Errorf("it has no nodes")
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
	text, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("read the policy: %w", err)
	}
	policy := &apiv1.Settings{}
	if err := protojson.Unmarshal(bytes.TrimSpace(text), policy); err != nil {
		return fmt.Errorf("%s is not a valid policy file: %w", path, err)
	}
	if c.Configuration.Settings == nil {
		c.Configuration.Settings = &apiv1.Settings{}
	}
	proto.Merge(c.Configuration.Settings, policy)
	return nil
}
