package localcluster

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/textfmt"
)

// command returns program and arguments of a process.
func (s *State) command(p *Process) (string, []string, error) {
	if p.Role == RoleController {
		args := []string{"--dir", filepath.Join(s.Root(), p.Name), "--name", p.Name, "--listen", p.Listen, "--raft", p.Raft,
			"--timing", s.Timing}
		switch {
		case p.Admitted:
		case p == s.Controllers()[0] && !p.Rejoins:
			args = append(args, "--bootstrap", filepath.Join(s.Root(), "configuration.json"))
		default:
			args = append(args, "--join", strings.Join(s.others(p), ","))
		}
		return filepath.Join(s.BinOf(p), "muster-controller"), args, nil
	}
	agent, supervisor := filepath.Join(s.BinOf(p), "muster-agent"), filepath.Join(s.BinOf(p), "muster-supervisor")
	var cacheArgs []string
	if s.ImageCacheSize != "" { // Released agents do not know the flag.
		cacheArgs = []string{"--image-cache-size", s.ImageCacheSize}
	}
	args := []string{"--dir", filepath.Join(s.Root(), p.Name), "--name", p.Name, "--controllers", strings.Join(s.ControllerAddresses(), ",")}
	if p.Login {
		return agent, append(args, "--login"), nil
	}
	args = append(args, "--listen", p.Listen, "--boot-id", p.BootID(), "--supervisor", supervisor)
	if p.Machine != nil {
		return agent, slices.Concat(args, p.Machine.Hardware, cacheArgs), nil
	}
	if s.AgentsPerProcess > 1 {
		file, err := s.writeNodes(p)
		return agent, append([]string{"--nodes", file, "--supervisor", supervisor}, cacheArgs...), err
	}
	args = append(args, "--cpus", strconv.Itoa(s.CPUs), "--memory", s.Memory, "--gpus", strconv.Itoa(s.GPUs), "--gpu-type", s.GPUType)
	if s.Threads > 0 {
		args = append(args, "--threads-per-core", strconv.Itoa(s.Threads))
	}
	if block, leaf := s.placeOf(p.Name); block != "" {
		args = append(args, "--block", block, "--switches", topSwitch+"."+leaf, "--features", block+","+leaf)
	}
	if s.RebootProgram != "" {
		if err := s.writeRebootScript(); err != nil {
			return "", nil, err
		}
		args = append(args, "--reboot-program", rebootScript)
	}
	return agent, append(args, cacheArgs...), nil
}

// rebootScript is relative to the cluster's directory, in which agents run: they would split a whole path at its blanks.
const rebootScript = "./reboot-program"

// writeRebootScript wraps the reboot program, so that `muster dev` in it means this build and this cluster.
func (s *State) writeRebootScript() error {
	bin := textfmt.ShellQuote(s.Bin)
	script := fmt.Sprintf("#!/bin/sh\nexport PATH=%s:\"$PATH\" MUSTER_DEV_DIR=\"$PWD\"\n%s\n", bin, s.RebootProgram)
	return atomicfile.Write(filepath.Join(s.Dir, rebootScript), []byte(script), 0o755)
}

// BinOf is the directory of a process's programs: its own, if it was started with another build than the rest.
func (s *State) BinOf(p *Process) string { return cmp.Or(p.Bin, s.Bin) }

// BootID is the declared boot id of a process's nodes: another after every power loss, and for every machine of a pool.
func (p *Process) BootID() string {
	if p.Machine != nil {
		return fmt.Sprintf("%s-request-%d-boot-%d", p.Name, p.Machine.Request, p.Boot)
	}
	return fmt.Sprintf("%s-boot-%d", p.Name, p.Boot)
}

// declaredNode is one entry of the file for muster-agent --nodes.
type declaredNode struct {
	Dir         string   `json:"dir"`
	Name        string   `json:"name"`
	Listen      string   `json:"listen"`
	Controllers []string `json:"controllers"`
	CPUs        int      `json:"cpus"`
	Threads     int      `json:"threads_per_core,omitempty"`
	Memory      string   `json:"memory"`
	GPUs        int      `json:"gpus"`
	GPUType     string   `json:"gpu_type"`
	BootID      string   `json:"boot_id"`
	Block       string   `json:"block,omitempty"`
	Switches    string   `json:"switches,omitempty"`
	Features    []string `json:"features,omitempty"`
}

// topSwitch is above all others.
const topSwitch = "top"

// writeNodes writes the file that declares the nodes of one agent process, and returns its path.
func (s *State) writeNodes(p *Process) (string, error) {
	var nodes []declaredNode
	for _, n := range p.Nodes {
		one := declaredNode{
			Dir: filepath.Join(s.Root(), n.Name), Name: n.Name, Listen: n.Listen, Controllers: s.ControllerAddresses(),
			CPUs: s.CPUs, Threads: s.Threads, Memory: s.Memory, GPUs: s.GPUs, GPUType: s.GPUType, BootID: p.BootID(),
		}
		if block, leaf := s.placeOf(n.Name); block != "" {
			one.Block, one.Switches, one.Features = block, topSwitch+"."+leaf, []string{block, leaf}
		}
		nodes = append(nodes, one)
	}
	text, err := json.MarshalIndent(nodes, "", "  ")
	if err != nil {
		return "", fmt.Errorf("encode the declared nodes: %w", err)
	}
	path := filepath.Join(s.Root(), p.Name+"-nodes.json")
	return path, atomicfile.Write(path, append(text, '\n'), 0o644)
}

// metricsFlags returns no flags for a cluster without metrics, which may run programs that do not know them.
func (s *State) metricsFlags(p *Process) []string {
	if p.Metrics == "" {
		return nil
	}
	flags := []string{"--metrics-listen", p.Metrics}
	if p.Role == RoleNode {
		flags = append(flags, "--gpu-job-map", filepath.Join(s.Root(), "gpu-jobs", "%n"))
	}
	return flags
}

// MaxNodes bounds the nodes of a local cluster.
const MaxNodes = 5000

// ParseTopology reads BLOCKxSWITCH; 0 if there is none.
func ParseTopology(text string) (block, blocks int, err error) {
	if text == "" {
		return 0, 0, nil
	}
	a, b, ok := strings.Cut(text, "x")
	block, _ = strconv.Atoi(a)
	blocks, _ = strconv.Atoi(b)
	if !ok || block < 1 || blocks < 1 || block > MaxNodes || blocks > MaxNodes {
		return 0, 0, fmt.Errorf("invalid --topology %q: use BLOCKxSWITCH (nodes per block, blocks per switch), for example 4x2", text)
	}
	return block, blocks, nil
}

// placeOf is where a node is in the network; empty if none is known.
func (s *State) placeOf(name string) (block, leaf string) {
	size, blocks, err := ParseTopology(s.Topology)
	i, wrong := strconv.Atoi(strings.TrimPrefix(name, "n"))
	if size == 0 || err != nil || wrong != nil {
		return "", ""
	}
	return fmt.Sprintf("b%d", (i-1)/size+1), fmt.Sprintf("s%d", (i-1)/(size*blocks)+1)
}

// declareHardware returns the flags with which an agent has a shape.
func declareHardware(shape *apiv1.NodeShape) []string {
	flags := []string{"--cpus", fmt.Sprint(shape.GetCpus()), "--memory", fmt.Sprintf("%dM", shape.GetMemoryMb()), "--gpus", fmt.Sprint(shape.GetGpus())}
	addIfSet := func(flag, value string) {
		if value != "" {
			flags = append(flags, flag, value)
		}
	}
	addIfSet("--gpu-type", shape.GetGpuType())
	addIfSet("--features", strings.Join(shape.GetFeatures(), ","))
	addIfSet("--block", shape.GetBlock())
	if threads := shape.GetThreadsPerCore(); threads > 1 {
		flags = append(flags, "--threads-per-core", strconv.Itoa(int(threads)))
	}
	for _, gres := range shape.GetGres() {
		name := strings.TrimSuffix(gres.GetName()+":"+gres.GetType(), ":")
		flags = append(flags, "--gres", fmt.Sprintf("%s=%d", name, gres.GetCount()))
	}
	return flags
}
