package dev

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/muster-hpc/muster/ops/atomicfile"
	"github.com/muster-hpc/muster/ops/pki"
)

// Cluster is a local cluster, running or not. It keeps nothing open: every method reads dev.json, and those that change
// something hold its lock meanwhile.
type Cluster struct {
	dir      string
	progress func(string)
	// environment is Options.Environment.
	environment []string
}

// Open returns the cluster in dir. ErrNoCluster if there is none.
func Open(dir string) (*Cluster, error) {
	if dir == "" {
		return nil, errors.New("no directory: give --dir DIR, or set MUSTER_DEV_DIR")
	}
	path, err := absolute(dir)
	if err != nil {
		return nil, err
	}
	if _, err := loadState(path); err != nil {
		return nil, err
	}
	return &Cluster{dir: path, progress: func(string) {}}, nil
}

// Up makes a cluster, or starts what does not run of the one that is there, and returns when all its controllers vote
// and all its nodes have joined. resumed says that the directory had a cluster, whose size and hardware stay as they
// are. If it fails, processes that were started stay for inspection: Down ends them.
func Up(ctx context.Context, o Options) (c *Cluster, resumed bool, err error) {
	if err := o.complete(); err != nil {
		return nil, false, err
	}
	if err := os.MkdirAll(o.Dir, 0o755); err != nil {
		return nil, false, fmt.Errorf("create the cluster directory: %w", err)
	}
	if o.Dir, err = absolute(o.Dir); err != nil {
		return nil, false, err
	}
	unlock, err := lock(o.Dir)
	if err != nil {
		return nil, false, err
	}
	defer unlock()
	c = &Cluster{dir: o.Dir, progress: o.Progress, environment: o.Environment}
	s, err := loadState(o.Dir)
	switch {
	case err == nil:
		resumed = true
		s.Bin = o.Bin
	case errors.Is(err, ErrNoCluster):
		if s, err = c.plan(o); err != nil {
			return nil, false, err
		}
	default:
		return nil, false, err
	}
	if s.Link, err = shortLink(o.Dir); err != nil {
		return nil, resumed, err
	}
	if err := s.save(o.Dir); err != nil {
		return nil, resumed, err
	}
	return c, resumed, c.startAll(ctx, s)
}

// plan decides names and addresses, and makes the certificates and the first configuration.
func (c *Cluster) plan(o Options) (*state, error) {
	processes := (o.Nodes + o.AgentsPerProcess - 1) / o.AgentsPerProcess
	ports := 3*o.Controllers + o.Nodes
	if o.Metrics {
		ports += o.Controllers + processes
	}
	addresses, err := freeAddresses(ports)
	if err != nil {
		return nil, fmt.Errorf("choose addresses: %w", err)
	}
	take := func() string { a := addresses[0]; addresses = addresses[1:]; return a }
	configuration := o.configuration()
	s := &state{
		Cluster: configuration.ClusterName, Bin: o.Bin, CPUs: o.CPUs, Threads: o.Threads, Memory: o.Memory, GPUs: o.GPUs, GPUType: o.GPUType, Topology: o.Topology,
		AgentsPerProcess: o.AgentsPerProcess, ImageCacheSize: o.ImageCacheSize, Timing: o.Timing,
	}
	for i := range o.Controllers {
		s.Processes = append(s.Processes, &process{Name: "c" + strconv.Itoa(i+1), Role: RoleController, Listen: take(), Raft: take()})
	}
	for i := range processes {
		p := &process{Role: RoleNode, Boot: 1}
		for n := i * o.AgentsPerProcess; n < min((i+1)*o.AgentsPerProcess, o.Nodes); n++ {
			p.Nodes = append(p.Nodes, node{Name: "n" + strconv.Itoa(n+1), Listen: take()})
		}
		p.Name, p.Listen = p.Nodes[0].Name, p.Nodes[0].Listen
		s.Processes = append(s.Processes, p)
	}
	for _, p := range s.controllers() {
		p.Console = take()
	}
	if o.Metrics {
		if err := c.planMetrics(s, take); err != nil {
			return nil, err
		}
	}
	if o.Nodes == 0 {
		s.Processes = append(s.Processes, &process{Name: loginName, Role: RoleNode, Login: true})
	}
	text, err := protojson.MarshalOptions{Multiline: true}.Marshal(configuration)
	if err != nil {
		return nil, fmt.Errorf("encode the configuration: %w", err)
	}
	if err := atomicfile.Write(filepath.Join(c.dir, "configuration.json"), append(text, '\n'), 0o644); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(filepath.Join(c.dir, "logs"), 0o755); err != nil {
		return nil, fmt.Errorf("create the log directory: %w", err)
	}
	c.progress(fmt.Sprintf("certificates for %d controllers and %d nodes", o.Controllers, o.Nodes))
	return s, c.certify(s, o.hasPools())
}

// toolName is the name in the certificate with which `muster dev` itself talks to the controllers.
const toolName = "muster-dev"

// certify makes the cluster's CA and everybody's certificate. With pools the controllers get the CA's key, because nodes join later.
func (c *Cluster) certify(s *state, hasPools bool) error {
	ca, err := pki.NewCA(s.Cluster)
	if err != nil {
		return err
	}
	if err := ca.Save(filepath.Join(c.dir, "ca")); err != nil {
		return fmt.Errorf("save the CA: %w", err)
	}
	issue := func(name string, role pki.Role) error {
		identity, err := ca.Issue(name, role, "127.0.0.1", "localhost")
		if err != nil {
			return err
		}
		return identity.Save(filepath.Join(c.dir, name, "tls"))
	}
	if err := issue(toolName, pki.RoleController); err != nil { // it looks and promotes with a member's rights
		return fmt.Errorf("certificate of %s: %w", toolName, err)
	}
	for _, p := range s.Processes {
		if p.Role == RoleController {
			if err := issue(p.Name, pki.RoleController); err != nil {
				return fmt.Errorf("certificate of %s: %w", p.Name, err)
			}
		}
		if p.Role == RoleController && hasPools {
			if err := ca.Save(filepath.Join(c.dir, p.Name, "tls")); err != nil {
				return fmt.Errorf("give the CA's key to %s: %w", p.Name, err)
			}
		}
		if p.Login {
			if err := issue(p.Name, pki.RoleNode); err != nil {
				return fmt.Errorf("certificate of %s: %w", p.Name, err)
			}
		}
		for _, n := range p.Nodes {
			if err := issue(n.Name, pki.RoleNode); err != nil {
				return fmt.Errorf("certificate of %s: %w", n.Name, err)
			}
		}
	}
	return nil
}

// root is the cluster's directory by the name that processes get: a short one.
func (c *Cluster) root(s *state) string {
	if s.Link != "" {
		return s.Link
	}
	return c.dir
}

func (c *Cluster) logPath(p *process) string { return filepath.Join(c.dir, "logs", p.Name+".log") }

// socket is where the agent of a node vouches for local users.
func (c *Cluster) socket(s *state, node string) string {
	return filepath.Join(c.root(s), node, "agent.sock")
}

// places says where the files of a process's nodes are.
func (c *Cluster) places(s *state, p *process) []place {
	var all []place
	for _, n := range p.Nodes {
		l := place{}
		for _, root := range []string{c.dir, s.Link} {
			if root != "" {
				l.dirs = append(l.dirs, filepath.Join(root, n.Name))
				l.sockets = append(l.sockets, filepath.Join(root, n.Name, "agent.sock"))
			}
		}
		all = append(all, l)
	}
	return all
}

// command returns program and arguments of a process.
func (c *Cluster) command(s *state, p *process) (string, []string, error) {
	if p.Role == RoleController {
		args := []string{"--dir", filepath.Join(c.root(s), p.Name), "--name", p.Name, "--listen", p.Listen, "--raft", p.Raft,
			"--timing", s.Timing}
		if first := s.controllers()[0]; p.Admitted {
			return filepath.Join(s.binOf(p), "muster-controller"), args, nil
		} else if p == first && !p.Rejoins {
			return filepath.Join(s.binOf(p), "muster-controller"), append(args, "--bootstrap", filepath.Join(c.root(s), "configuration.json")), nil
		}
		return filepath.Join(s.binOf(p), "muster-controller"), append(args, "--join", strings.Join(s.others(p), ",")), nil
	}
	agent, supervisor := filepath.Join(s.binOf(p), "muster-agent"), filepath.Join(s.binOf(p), "muster-supervisor")
	var cacheArgs []string
	if s.ImageCacheSize != "" { // Released agents do not know the flag.
		cacheArgs = []string{"--image-cache-size", s.ImageCacheSize}
	}
	args := []string{"--dir", filepath.Join(c.root(s), p.Name), "--name", p.Name, "--controllers", strings.Join(s.controllerAddresses(), ",")}
	if p.Login {
		return agent, append(args, "--login"), nil
	}
	args = append(args, "--listen", p.Listen, "--boot-id", bootID(p), "--supervisor", supervisor)
	if p.Machine != nil {
		return agent, slices.Concat(args, p.Machine.Hardware, cacheArgs), nil
	}
	if s.AgentsPerProcess > 1 {
		file, err := c.writeNodes(s, p)
		return agent, append([]string{"--nodes", file, "--supervisor", supervisor}, cacheArgs...), err
	}
	args = append(args, "--cpus", strconv.Itoa(s.CPUs), "--memory", s.Memory, "--gpus", strconv.Itoa(s.GPUs), "--gpu-type", s.GPUType)
	if s.Threads > 0 {
		args = append(args, "--threads-per-core", strconv.Itoa(s.Threads))
	}
	if block, leaf := s.placeOf(p.Name); block != "" {
		args = append(args, "--block", block, "--switches", topSwitch+"."+leaf, "--features", block+","+leaf)
	}
	return agent, append(args, cacheArgs...), nil
}

// binOf is the directory of a process's programs: its own, if it was started with another build than the rest.
func (s *state) binOf(p *process) string {
	if p.Bin != "" {
		return p.Bin
	}
	return s.Bin
}

// bootID is the declared boot id of a process's nodes: another after every power loss, and for every machine of a pool.
func bootID(p *process) string {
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
func (c *Cluster) writeNodes(s *state, p *process) (string, error) {
	var nodes []declaredNode
	for _, n := range p.Nodes {
		one := declaredNode{
			Dir: filepath.Join(c.root(s), n.Name), Name: n.Name, Listen: n.Listen, Controllers: s.controllerAddresses(),
			CPUs: s.CPUs, Threads: s.Threads, Memory: s.Memory, GPUs: s.GPUs, GPUType: s.GPUType, BootID: bootID(p),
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
	path := filepath.Join(c.root(s), p.Name+"-nodes.json")
	return path, atomicfile.Write(path, append(text, '\n'), 0o644)
}
