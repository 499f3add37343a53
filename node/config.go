package node

import (
	"crypto/tls"
	"log/slog"
	"time"

	"github.com/muster-hpc/muster/node/container/provision"
	"github.com/muster-hpc/muster/node/internal/blobs"
	"github.com/muster-hpc/muster/node/internal/contact"
	"github.com/muster-hpc/muster/node/internal/gpuwatch"
	"github.com/muster-hpc/muster/node/internal/links"
	"github.com/muster-hpc/muster/node/lease/extension"
	"github.com/muster-hpc/muster/node/lease/witness"
	"github.com/muster-hpc/muster/node/ledger"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/run/cgroup"
	"github.com/muster-hpc/muster/node/run/private"
	"github.com/muster-hpc/muster/ops/telemetry/jobtrace"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Controllers is how the agent calls the control plane.
type Controllers = contact.Route

// Config says what an agent is and whom it serves.
type Config struct {
	// Dir is the agent's directory, absolute; made if need be.
	Dir string
	// Spec is what the agent says of its node.
	Spec *apiv1.NodeSpec
	// BootID is a declared boot id; empty means the kernel's.
	BootID string
	// Addresses are API addresses of controllers (host:port). They are tried beside the remembered ones at the start, and when no member answers.
	Addresses []string
	// Controllers calls them.
	Controllers Controllers
	// Detour calls them through other nodes; nil means that there is no such way.
	Detour Detour
	// Peers speaks with other agents; nil means that nobody is asked.
	Peers witness.Peers
	// Witnesses calls the node's witnesses; nil means that the node has none and polls its peers.
	Witnesses extension.Caller
	// Wakeups receives when the controller that let the agent rest has news, or is gone; nil means that the agent never rests.
	Wakeups <-chan struct{}
	// Witness is the program that supervisors run when the agent does not move their deadline, and its first arguments; empty means none.
	Witness []string
	// KeeperSetup says how a lease keeper is left behind for the time that the agent is away; nil means that none is.
	KeeperSetup *KeeperSetup
	// Keeper makes this the lease keeper of a directory; nil for an agent.
	Keeper *Keeper
	// Refusal returns the detail that travels in an error of Controllers, or nil.
	Refusal func(error) *apiv1.ErrorDetail
	// Supervisor is the path of the program muster-supervisor, absolute.
	Supervisor string
	// Supervisors are started ahead of steps; nil means a pool of this agent alone, which starts none ahead.
	Supervisors *run.Pool
	// BindCPUs binds tasks to the CPUs of their allocation; only where CPUs were detected, not declared.
	BindCPUs bool
	// Groups is where the control groups of jobs are; nil means that they have none.
	Groups *cgroup.Hierarchy
	// Private is where private directories of jobs are; nil means that they see the node's /tmp and /dev/shm.
	Private *private.Store
	// LocalDir is the site's directory below which jobs get their local directories, absolute; empty means Dir.
	LocalDir string
	// PeerTLS is for copying local checkpoints from other agents.
	PeerTLS *tls.Config
	// Accelerators are watched ones; nil means that none are: then those of Spec are declared.
	Accelerators Accelerators
	// SharesGPUs says that the machine may have other GPUs than those of Spec, so that tasks must be given theirs by UUID.
	SharesGPUs bool
	// Fabric says which network ports are watched, and how many must be active.
	Fabric links.Fabric
	// Checkpoints looks at the checkpoints of jobs; nil means that nobody does.
	Checkpoints ledger.Files
	// Commands is a directory of commands that jobs find at the end of their PATH, absolute; empty means none.
	Commands string
	// TaskDefaults are variables, NAME=value, for tasks whose submission lacks them. Search paths such as PATH are merged.
	TaskDefaults []string
	// Containers says how containers are run; nil means that the node runs none. Spec.RunsContainers must say the same.
	Containers *provision.Setup
	// RebootProgram reboots the machine when the controllers order that; empty means none. Spec.CanReboot must say the same.
	RebootProgram []string
	// Blobs remembers scripts and environments; nil means one for this agent alone.
	Blobs *BlobCache
	// ControllersChanged is called with the API addresses that GetBlob may use, whenever they may have changed; it must not block, nor
	// call the agent.
	ControllersChanged func(addresses []string)
	// Joined is called each time a controller admitted the agent; it must not block.
	Joined func(*nodev1.JoinResponse)
	// Observer is told of leases and orders, for monitoring; it may be nil.
	Observer Observer
	// Fault is called at named points of the agent's work, for tests that kill it there; nil in programs.
	Fault func(point string)
	// Boot returns the boot-time clock; nil means CLOCK_BOOTTIME. Deadlines of supervisors are on the real one.
	Boot func() time.Duration
	// Tracer records the preparation and start of traced steps; nil means that they have no spans here.
	Tracer jobtrace.Tracer
	// Log gets structured lines.
	Log *slog.Logger
}

// Detour calls the control plane through other nodes.
type Detour = contact.Relay

// Accelerators is what the agent needs of a gpu.Monitor.
type Accelerators = gpuwatch.Monitor

// SpecGPUs returns the GPUs for the specification of a node with the given number of CPUs; nil if the inventory has none.
// Affinities to CPUs that the node does not offer are dropped.
func SpecGPUs(inv *nodev1.GpuInventory, cpus uint32) []*apiv1.Gpu {
	return gpuwatch.SpecGPUs(inv, cpus)
}

// BlobCache caches scripts and environments by hash, for all agents of a process.
type BlobCache struct{ cache blobs.Cache }

// NewBlobCache returns an empty cache.
func NewBlobCache() *BlobCache { return new(BlobCache) }
