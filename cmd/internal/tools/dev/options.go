package dev

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/config"
	"github.com/muster-hpc/muster/cmd/internal/daemon/localcluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Options describe a cluster to be made. The zero value of a number means its default, except for GPUs.
type Options struct {
	// Dir is the cluster's directory; it may exist.
	Dir string
	// Bin is the directory of the programs; empty means that of the running program.
	Bin string
	// Controllers is 1, 3 or 5 (others work, and gain nothing); default 3.
	Controllers int
	// Nodes is the number of fixed nodes; default 4, or none if the cluster has a pool.
	Nodes int
	// Pool is the most nodes of a pool of local processes, named p1, p2, …; 0 means no such pool.
	Pool int
	// IdleTime is the time without work after which a node of that pool is released; 0 means the cluster's default.
	IdleTime time.Duration
	// AgentsPerProcess is how many nodes share one agent process; default 1.
	AgentsPerProcess int
	// CPUs of each node; default 64.
	CPUs int
	// Threads is how many of them share a core; 0 means 1.
	Threads int
	// Memory of each node, a number with K, M, G or T; default 512G.
	Memory string
	// GPUs of each node; -1 means the default 8.
	GPUs int
	// Links is the number of InfiniBand ports of each fixed node.
	Links int
	// GPUType in lower case; default h100.
	GPUType string
	// ImageCacheSize of each node, written like Memory; empty means the agent's default.
	ImageCacheSize string
	// Topology is BLOCKxSWITCH: so many nodes are in a block, so many blocks at a switch; empty: no network is known. The names of its block (b1, …) and
	// switch (s1, …) are features of a node.
	Topology string
	// RebootProgram is the shell command with which the fixed nodes reboot; empty means that they cannot.
	RebootProgram string
	// Timing is the profile of the controllers' timeouts, development or production; default development.
	Timing string
	// Configuration the cluster begins with; nil: a partition main with all nodes.
	Configuration *apiv1.Configuration
	// Settings replace those of the configuration where they are not 0.
	Settings *apiv1.Settings
	// Metrics gives each process a plain metrics listener, and writes ScrapeConfiguration.
	Metrics bool
	// Environment has further NAME=VALUE entries for the processes that the returned Cluster starts.
	Environment []string
	// Progress is told of each step, a line without an end; nil: nobody is.
	Progress func(string)
}

const (
	defaultControllers = 3
	defaultNodes       = 4
	defaultCPUs        = 64
	defaultMemory      = "512G"
	defaultGPUs        = 8
	defaultGPUType     = "h100"
	mostControllers    = 9
	mostPerProcess     = 4096 // as muster-agent --nodes
	mostGPUs           = 64
)

// complete fills in the defaults and says what is impossible.
func (o *Options) complete() error {
	if o.Dir == "" {
		return errors.New("no directory: give --dir DIR, or set MUSTER_DEV_DIR")
	}
	dir, err := localcluster.Absolute(o.Dir)
	if err != nil {
		return err
	}
	o.Dir = dir
	if o.Bin == "" {
		self, err := os.Executable()
		if err != nil {
			return fmt.Errorf("find this program's directory: %w", err)
		}
		o.Bin = filepath.Dir(self)
	}
	if o.Bin, err = localcluster.Absolute(o.Bin); err != nil {
		return err
	}
	for _, program := range []string{"muster-controller", "muster-agent", "muster-supervisor"} {
		if _, err := os.Stat(filepath.Join(o.Bin, program)); err != nil {
			return fmt.Errorf("%s is missing from %s: build all programs with `make build`", program, o.Bin)
		}
	}
	for _, n := range []struct {
		name             string
		value            *int
		otherwise, limit int
	}{
		{"--controllers", &o.Controllers, defaultControllers, mostControllers},
		{"--nodes", &o.Nodes, defaultNodes, localcluster.MaxNodes},
		{"--agents-per-process", &o.AgentsPerProcess, 1, mostPerProcess},
		{"--cpus", &o.CPUs, defaultCPUs, 4096},
	} {
		if n.value == &o.Nodes && o.Nodes == 0 && o.hasPools() {
			continue
		}
		*n.value = cmp.Or(*n.value, n.otherwise)
		if *n.value < 1 || *n.value > n.limit {
			return fmt.Errorf("%s is %d; it must be between 1 and %d", n.name, *n.value, n.limit)
		}
	}
	if err := o.checkPool(); err != nil {
		return err
	}
	if o.RebootProgram != "" && o.AgentsPerProcess > 1 {
		return errors.New("nodes that share a process cannot reboot alone: leave out --reboot-program or --agents-per-process")
	}
	if o.Threads < 0 || o.CPUs%max(o.Threads, 1) != 0 {
		return fmt.Errorf("--threads-per-core is %d; it must divide the %d CPUs", o.Threads, o.CPUs)
	}
	if o.GPUs == -1 {
		o.GPUs = defaultGPUs
	}
	if o.GPUs < 0 || o.GPUs > mostGPUs {
		return fmt.Errorf("--gpus is %d; it must be between 0 and %d", o.GPUs, mostGPUs)
	}
	if o.Links < 0 || o.Links > mostLinks {
		return fmt.Errorf("--links is %d; it must be between 0 and %d", o.Links, mostLinks)
	}
	o.Memory = cmp.Or(o.Memory, defaultMemory)
	if _, err := config.ParseMemory(o.Memory); err != nil {
		return fmt.Errorf("--memory: %w", err)
	}
	if _, _, err := localcluster.ParseTopology(o.Topology); err != nil {
		return err
	}
	switch o.Timing {
	case "":
		o.Timing = "development"
	case "development", "production":
	default:
		return fmt.Errorf("invalid --timing %q: use development or production", o.Timing)
	}
	o.GPUType = cmp.Or(o.GPUType, defaultGPUType)
	if o.Progress == nil {
		o.Progress = func(string) {}
	}
	return nil
}

// configuration is what the cluster begins with. The user who makes the cluster is an operator of it.
func (o *Options) configuration() *apiv1.Configuration {
	c := &apiv1.Configuration{
		ClusterName: "dev",
		Partitions:  []*apiv1.Partition{{Name: "main", Nodes: "ALL", IsDefault: true}},
	}
	if o.Configuration != nil {
		c = proto.CloneOf(o.Configuration)
	}
	if o.Pool > 0 {
		c.NodePools = append(c.NodePools, o.localPool())
	}
	c.Settings = cmp.Or(c.Settings, &apiv1.Settings{})
	proto.Merge(c.Settings, o.Settings)
	if uid := os.Getuid(); uid != 0 {
		c.Settings.OperatorUids = append(c.Settings.OperatorUids, uint32(uid))
	}
	return c
}
