package dev

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/muster-hpc/muster/cmd/internal/daemon/localcluster"
	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/ops/host/subprocess"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/rpc"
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
	path, err := localcluster.Absolute(dir)
	if err != nil {
		return nil, err
	}
	if _, err := localcluster.Load(path); err != nil {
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
	if o.Dir, err = localcluster.Absolute(o.Dir); err != nil {
		return nil, false, err
	}
	unlock, err := localcluster.Lock(o.Dir)
	if err != nil {
		return nil, false, err
	}
	defer unlock()
	c = &Cluster{dir: o.Dir, progress: o.Progress, environment: o.Environment}
	s, err := localcluster.Load(o.Dir)
	switch {
	case err == nil:
		resumed = true
		s.Bin = o.Bin
	case errors.Is(err, localcluster.ErrNoCluster):
		if s, err = c.plan(o); err != nil {
			return nil, false, err
		}
	default:
		return nil, false, err
	}
	if s.Link, err = localcluster.ShortLink(o.Dir); err != nil {
		return nil, resumed, err
	}
	if err := s.Save(); err != nil {
		return nil, resumed, err
	}
	return c, resumed, c.startAll(ctx, s)
}

// plan decides names and addresses, and makes the certificates and the first configuration.
func (c *Cluster) plan(o Options) (*localcluster.State, error) {
	processes := (o.Nodes + o.AgentsPerProcess - 1) / o.AgentsPerProcess
	ports := 3*o.Controllers + o.Nodes
	if o.Metrics {
		ports += o.Controllers + processes
	}
	addresses, err := subprocess.FreeAddresses(ports)
	if err != nil {
		return nil, fmt.Errorf("choose addresses: %w", err)
	}
	take := func() string { a := addresses[0]; addresses = addresses[1:]; return a }
	configuration := o.configuration()
	s := &localcluster.State{
		Dir: c.dir, Cluster: configuration.ClusterName, Bin: o.Bin, CPUs: o.CPUs, Threads: o.Threads, Memory: o.Memory, GPUs: o.GPUs, GPUType: o.GPUType, Topology: o.Topology,
		AgentsPerProcess: o.AgentsPerProcess, ImageCacheSize: o.ImageCacheSize, Timing: o.Timing, RebootProgram: o.RebootProgram,
	}
	for i := range o.Controllers {
		s.Processes = append(s.Processes, &localcluster.Process{Name: "c" + strconv.Itoa(i+1), Role: localcluster.RoleController, Listen: take(), Raft: take()})
	}
	for i := range processes {
		p := &localcluster.Process{Role: localcluster.RoleNode, Boot: 1}
		for n := i * o.AgentsPerProcess; n < min((i+1)*o.AgentsPerProcess, o.Nodes); n++ {
			p.Nodes = append(p.Nodes, localcluster.Node{Name: "n" + strconv.Itoa(n+1), Listen: take()})
		}
		p.Name, p.Listen = p.Nodes[0].Name, p.Nodes[0].Listen
		s.Processes = append(s.Processes, p)
	}
	for _, p := range s.Controllers() {
		p.Console = take()
	}
	if o.Metrics {
		if err := c.planMetrics(s, take); err != nil {
			return nil, err
		}
	}
	if o.Nodes == 0 {
		s.Processes = append(s.Processes, &localcluster.Process{Name: loginName, Role: localcluster.RoleNode, Login: true})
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
	for i := range o.Nodes {
		if err := c.declareDevices("n"+strconv.Itoa(i+1), o.Links); err != nil {
			return nil, err
		}
	}
	c.progress(fmt.Sprintf("certificates for %d controllers and %d nodes", o.Controllers, o.Nodes))
	return s, c.certify(s, o.hasPools())
}

// toolName is the name in the certificate with which `muster dev` itself talks to the controllers.
const toolName = "muster-dev"

// certify makes the cluster's CA and everybody's certificate. With pools the controllers get the CA's key, because nodes join later.
func (c *Cluster) certify(s *localcluster.State, hasPools bool) error {
	ca, err := pki.NewCA(s.Cluster)
	if err != nil {
		return err
	}
	if err := ca.Save(filepath.Join(c.dir, "ca")); err != nil {
		return fmt.Errorf("save the CA: %w", err)
	}
	issue := func(name string, role rpc.Role) error {
		identity, err := ca.Issue(name, role, "127.0.0.1", "localhost")
		if err != nil {
			return err
		}
		return identity.Save(filepath.Join(c.dir, name, "tls"))
	}
	if err := issue(toolName, rpc.RoleController); err != nil { // it looks and promotes with a member's rights
		return fmt.Errorf("certificate of %s: %w", toolName, err)
	}
	for _, p := range s.Processes {
		if p.Role == localcluster.RoleController {
			if err := issue(p.Name, rpc.RoleController); err != nil {
				return fmt.Errorf("certificate of %s: %w", p.Name, err)
			}
		}
		if p.Role == localcluster.RoleController && hasPools {
			if err := ca.Save(filepath.Join(c.dir, p.Name, "tls")); err != nil {
				return fmt.Errorf("give the CA's key to %s: %w", p.Name, err)
			}
		}
		if p.Login {
			if err := issue(p.Name, rpc.RoleNode); err != nil {
				return fmt.Errorf("certificate of %s: %w", p.Name, err)
			}
		}
		for _, n := range p.Nodes {
			if err := issue(n.Name, rpc.RoleNode); err != nil {
				return fmt.Errorf("certificate of %s: %w", n.Name, err)
			}
		}
	}
	return nil
}
