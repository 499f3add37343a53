package localcluster

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofrs/flock"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// The roles of processes.
const (
	RoleController = "controller"
	RoleNode       = "node"
	// RoleLogin appears only in Status, for an agent without a node.
	RoleLogin = "login"
)

// State is dev.json.
type State struct {
	// Dir is the cluster's directory, which holds the file.
	Dir string `json:"-"`

	Cluster          string     `json:"cluster"`
	Bin              string     `json:"bin"`            // directory of the programs
	Link             string     `json:"link,omitempty"` // short name of the directory, if its own is too long for sockets
	Timing           string     `json:"timing"`         // profile of the controllers' timeouts
	MachineBoot      string     `json:"machine_boot"`   // the kernel's boot id when processes were last started
	CPUs             int        `json:"cpus"`           // of each node
	ImageCacheSize   string     `json:"image_cache_size,omitempty"`
	Threads          int        `json:"threads,omitempty"`        // of each core
	Memory           string     `json:"memory"`                   // of each node, for example "512G"
	GPUs             int        `json:"gpus"`                     // of each node
	GPUType          string     `json:"gpu_type"`                 // lower case
	Topology         string     `json:"topology,omitempty"`       // nodes of a block x blocks at a switch
	AgentsPerProcess int        `json:"agents_per_process"`       // nodes that share one agent process
	RebootProgram    string     `json:"reboot_program,omitempty"` // shell command of the fixed nodes
	Processes        []*Process `json:"processes"`                // controllers first, in order of their names
}

// Process is one controller, or one agent process with its nodes.
type Process struct {
	Name   string `json:"name"`
	Role   string `json:"role"`
	Listen string `json:"listen"`         // API address; of the first node for an agent process
	Raft   string `json:"raft,omitempty"` // controllers
	Nodes  []Node `json:"nodes,omitempty"`
	// Console is the address of a controller's web console.
	Console string `json:"console,omitempty"`
	// Metrics is the address of its plain metrics listener, if it has one.
	Metrics string `json:"metrics,omitempty"`
	// Admitted: the process has been ready once, so that a start needs neither --bootstrap nor --join.
	Admitted bool `json:"admitted"`
	// Rejoins: its state was set aside, so that it joins the others even if it once began the cluster.
	Rejoins bool `json:"rejoins,omitempty"`
	// Bin is the directory of its programs, if it was started with another build than the cluster's.
	Bin string `json:"bin,omitempty"`
	// Boot is the number of the declared boot of its nodes; PowerLost makes the next start a new one.
	Boot      int  `json:"boot,omitempty"`
	PowerLost bool `json:"power_lost,omitempty"`
	// Login marks the agent that only authenticates users; it carries no node.
	Login bool `json:"login,omitempty"`
	// Machine is set for the agent of a pool's node.
	Machine *poolMachine `json:"machine,omitempty"`
	// The running process; pid 0 if it was never started.
	Pid   int    `json:"pid"`
	Start uint64 `json:"start"` // clock ticks from the machine's boot
}

// Node is one declared node.
type Node struct {
	Name   string `json:"name"`
	Listen string `json:"listen"`
}

// ErrNoCluster is returned for a directory without a local cluster.
var ErrNoCluster = errors.New("there is no local cluster")

func statePath(dir string) string { return filepath.Join(dir, "dev.json") }

func lockPath(dir string) string { return filepath.Join(dir, "dev.lock") }

// Load reads dev.json. ErrNoCluster if there is none.
func Load(dir string) (*State, error) {
	text, err := os.ReadFile(statePath(dir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w in %s: start one with `muster dev up --dir %s`", ErrNoCluster, dir, dir)
	} else if err != nil {
		return nil, fmt.Errorf("read the local cluster's state: %w", err)
	}
	s := &State{Dir: dir}
	if err := json.Unmarshal(text, s); err != nil {
		return nil, fmt.Errorf("%s is damaged (%w): stop the processes that `ps` shows for this directory, then remove it", statePath(dir), err)
	}
	return s, nil
}

// Save replaces dev.json. The lock must be held.
func (s *State) Save() error {
	text, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return fmt.Errorf("encode the local cluster's state: %w", err)
	}
	return atomicfile.Write(statePath(s.Dir), append(text, '\n'), 0o644)
}

// Lock keeps other commands from changing the cluster until the returned function is called.
func Lock(dir string) (unlock func(), err error) {
	lock := newLock(dir)
	if err := lock.Lock(); err != nil {
		return nil, fmt.Errorf("lock the local cluster: %w", err)
	}
	return func() { _ = lock.Close() }, nil
}

func newLock(dir string) *flock.Flock {
	return flock.New(lockPath(dir), flock.SetFlag(os.O_CREATE|os.O_RDWR), flock.SetPermissions(0o644))
}

// Controllers returns the controllers in order of their names.
func (s *State) Controllers() []*Process { return s.role(RoleController) }

// Agents returns the agent processes.
func (s *State) Agents() []*Process { return s.role(RoleNode) }

func (s *State) role(role string) []*Process {
	return slices.DeleteFunc(slices.Clone(s.Processes), func(p *Process) bool { return p.Role != role })
}

// Find returns the process with that name, or the agent process that carries the node of that name.
func (s *State) Find(name string) (*Process, error) {
	var names []string
	for _, p := range s.Processes {
		if p.Name == name || slices.ContainsFunc(p.Nodes, func(n Node) bool { return n.Name == name }) {
			return p, nil
		}
		names = append(names, p.Name)
	}
	return nil, fmt.Errorf("no process is named %q: this cluster has %s", name, strings.Join(names, ", "))
}

// ControllerAddresses returns the API addresses of all controllers.
func (s *State) ControllerAddresses() []string { return s.others(nil) }

// Root is the cluster's directory by the name that processes get: a short one.
func (s *State) Root() string { return cmp.Or(s.Link, s.Dir) }

// LogPath is the file with the output of a process.
func (s *State) LogPath(p *Process) string { return filepath.Join(s.Dir, "logs", p.Name+".log") }

// Socket is where the agent of a node vouches for local users.
func (s *State) Socket(node string) string {
	return filepath.Join(s.Root(), node, "agent.sock")
}

// others returns the API addresses of the controllers besides p, in order.
func (s *State) others(p *Process) []string {
	var addresses []string
	for _, other := range s.Controllers() {
		if other != p {
			addresses = append(addresses, other.Listen)
		}
	}
	return addresses
}

// poolMachine marks an agent process that the local provider started.
type poolMachine struct {
	Pool    string `json:"pool"`
	Request uint64 `json:"request"`
	// Hardware has the agent's flags for the pool's shape.
	Hardware []string `json:"hardware"`
	// LogOffset is where this machine's output begins; earlier machines of the node wrote to the same log.
	LogOffset int64 `json:"log_offset,omitempty"`
}

func (m *poolMachine) belongsTo(pool *apiv1.NodePool) bool {
	return m != nil && m.Pool == pool.GetName()
}

// poolMachines returns the agent processes that the local provider started.
func (s *State) poolMachines() []*Process {
	return slices.DeleteFunc(s.Agents(), func(p *Process) bool { return p.Machine == nil })
}

// FixedAgents returns the agent processes that `muster dev up` starts.
func (s *State) FixedAgents() []*Process {
	return slices.DeleteFunc(s.Agents(), func(p *Process) bool { return p.Machine != nil })
}
