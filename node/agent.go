package node

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hpc/muster/node/container/containers"
	"github.com/muster-hpc/muster/node/internal/activity"
	"github.com/muster-hpc/muster/node/internal/binding"
	"github.com/muster-hpc/muster/node/internal/blobs"
	"github.com/muster-hpc/muster/node/internal/blockname"
	"github.com/muster-hpc/muster/node/internal/checkpoints"
	"github.com/muster-hpc/muster/node/internal/compilecache"
	"github.com/muster-hpc/muster/node/internal/confine"
	"github.com/muster-hpc/muster/node/internal/contact"
	"github.com/muster-hpc/muster/node/internal/flock"
	"github.com/muster-hpc/muster/node/internal/gpuusage"
	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/internal/links"
	"github.com/muster-hpc/muster/node/internal/membership"
	"github.com/muster-hpc/muster/node/internal/reboot"
	"github.com/muster-hpc/muster/node/internal/retention"
	"github.com/muster-hpc/muster/node/internal/sessions"
	"github.com/muster-hpc/muster/node/journal"
	"github.com/muster-hpc/muster/node/lease"
	"github.com/muster-hpc/muster/node/lease/extension"
	"github.com/muster-hpc/muster/node/lease/handover"
	"github.com/muster-hpc/muster/node/lease/peers"
	"github.com/muster-hpc/muster/node/lease/witness"
	"github.com/muster-hpc/muster/node/ledger"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/run/cgroup"
	"github.com/muster-hpc/muster/node/run/private"
	"github.com/muster-hpc/muster/node/watch/firsterror"
	"github.com/muster-hpc/muster/node/watch/jobwatch"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/ops/telemetry/jobtrace"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Controllers is how the agent calls the control plane. Implementations are safe for concurrent use.
type Controllers interface {
	// Join calls one controller by its API address.
	Join(ctx context.Context, address string, req *nodev1.JoinRequest) (*nodev1.JoinResponse, error)
	// Sync calls one controller by its API address.
	Sync(ctx context.Context, address string, req *nodev1.SyncRequest) (*nodev1.SyncResponse, error)
	// GetBlob asks any controller.
	GetBlob(ctx context.Context, req *apiv1.GetBlobRequest) (*apiv1.GetBlobResponse, error)
}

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
	Witnesses Witnesses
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
	// Supervisors are started ahead of steps; nil means a pool of this agent alone, which has IdleSupervisors of them.
	Supervisors *run.Pool
	// IdleSupervisors is how many supervisors the agent's own pool starts ahead.
	IdleSupervisors int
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
	Containers *ContainerSetup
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

// Agent is one agent of one node. Its methods are safe for concurrent use.
//
// It owns the attempts and steps on the node, the orders for them and the lease, under one lock. Everything else is a part with its
// own state. README.md lists the parts, their goroutines and the lock order.
type Agent struct {
	// The fields down to mu are set by Open and do not change.
	cfg    Config
	log    *slog.Logger
	traces *traceIndex
	boot   func() time.Duration
	identity
	timeouts timeouts
	// lock is the locked file that excludes other agents; nil in a lease keeper.
	lock     *os.File
	handover *handover.Handover
	journal  *journal.Journal
	records  recordStore
	health   *nodeHealth
	rebooter *reboot.Runner

	// Contact with the controllers and with other nodes.
	members  *membership.Membership
	client   *contact.Client
	peerBook *peers.Book
	// hostAccess says which other hosts are trusted or removed.
	hostAccess *hostAccess
	poller     *peers.Poller
	prober     *peers.Prober
	network    *peers.Paths
	// extender asks the node's witnesses. register has the extensions of other nodes, with extensionFile as its memory.
	extender      *extension.Extender
	register      *witness.Register
	extensionFile *extension.File

	// Launching steps and watching jobs.
	blobs       *blobs.Fetcher
	paths       jobPaths
	binder      binding.Binder
	block       blockname.Finder
	isolation   confine.Node
	sessions    sessions.Manager
	supervisors *run.Pool
	watcher     *jobwatch.Watcher
	firstErrors firsterror.Finder
	checkpoints *checkpoints.Manager
	containers  *containers.Manager
	compiled    *compilecache.Caches
	hooks       hook.List

	// work wakes the loop that reconciles; reconciled is notified after each of its rounds; news asks for a Sync.
	work, reconciled, news wake.Signal
	// outageEnded is notified when a peer that had no lease has one again.
	outageEnded wake.Signal
	// wg counts the goroutines that Run waits for.
	wg sync.WaitGroup

	mu sync.Mutex
	// attempts is changed by addAttempt and removeAttempt, which keep index.
	attempts map[attemptKey]*attempt
	index    attemptIndex
	control  control
	rollback rollback
	restore  restoreState
	lease    *lease.Lease
	// leaseTimer fires when the lease ends; nil before the first grant.
	leaseTimer *time.Timer
	retention  *retention.Policy
	// highest is the highest job id of attempts that were forgotten: a restored cluster must not give it out again.
	highest uint32
	// changed is closed and replaced whenever something that readers may wait for has changed.
	changed chan struct{}
	// touchedAt is when work on the node began or progressed last, on the boot-time clock.
	touchedAt time.Duration
	// stopped is set when Run has ended. Timers then do nothing.
	stopped bool
}

// timeouts bound the waits for supervisors and processes. They are the constants of limits.go; tests shorten them.
type timeouts struct {
	forceAfter, stuckAfter time.Duration
	ping                   pingTimeouts
}

// attemptKey names one placement of one attempt.
type attemptKey struct {
	job                uint32
	incarnation        uint64
	attempt, placement uint32
}

func keyOf(job uint32, fence *apiv1.Fence) attemptKey {
	return attemptKey{job, fence.GetIncarnation(), fence.GetAttempt(), fence.GetPlacement()}
}

// attempt is a placement of an attempt as it is here. All fields are guarded by Agent.mu.
type attempt struct {
	record *nodev1.AttemptRecord
	steps  map[uint32]*step
	// admitted is the order with which it came, until it is started; nil if that was in an earlier life of the agent.
	admitted *nodev1.DesiredAttempt
	// started is the order with which it was started; nil if that was in an earlier life of the agent.
	started *nodev1.DesiredAttempt
	// reaping: a goroutine makes sure that nothing is left.
	reaping bool
	// reapingSince is on the boot-time clock.
	reapingSince time.Duration
	// ended: an order to end it was seen, or a later placement.
	ended bool
	// report is the number of the journal's line about the reaping; 0 if none was written by this process.
	report uint64
	// settled is when the report was acknowledged, by the boot-time clock.
	settled time.Duration
	// noted is when processes of it that nothing ends were noted, by the boot-time clock; 0 if none were.
	noted time.Duration
	// storage is where the job's directories were found before the start; nil before that, and after a restart of the agent.
	storage *apiv1.JobStorage
	// vetted: what a site wants before a job was done, though no step begins here with the job. stopVetting ends that and waits; nil if it has not begun.
	vetted      bool
	stopVetting func()
	// slowPrologs counts the preparations that have waited for the prolog for longer than progressDelay.
	slowPrologs int
	// storageWaits counts the steps that wait for a file system that does not answer.
	storageWaits int
	// faultLines has the journal's last line about each kind of infrastructure fault.
	faultLines map[apiv1.InfrastructureFaultKind]uint64
	notices    noticeState
	meter      activity.Meter
	gpuMeter   gpuusage.Meter
}

// Run serves until ctx ends, which returns nil and leaves all work running, or until the agent cannot be admitted.
// It is called once. An agent also returns with ErrSuperseded, a lease keeper with ErrKeeperNotNeeded.
func (a *Agent) Run(ctx context.Context) error {
	a.mu.Lock()
	a.lease.CoverPredecessor(a.peerBook.LeaseLength())
	a.mu.Unlock()
	life, end := context.WithCancel(ctx)
	var replaced error
	var watching sync.WaitGroup
	watching.Go(func() {
		replaced = a.runHandover(life)
		if replaced != nil {
			end()
		}
	})
	err := a.serve(life)
	end()
	watching.Wait()
	return cmp.Or(err, quiet(ctx, replaced))
}

// serve is Run without the handover between agent and lease keeper.
func (a *Agent) serve(ctx context.Context) error {
	if a.IsOnlyWitness() {
		a.withdrawFromPeers()
		<-ctx.Done()
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer a.checkpoints.Close()
	defer a.wg.Wait()
	defer a.stopTimers()
	defer cancel()
	start := func(loop func(context.Context)) { a.wg.Go(func() { loop(ctx) }) }

	// Running steps are looked after before the join, which may take as long as the controllers are down.
	if !a.isKeeper() {
		a.isolation.RemoveStale(ctx, a.unreapedAttempts(), a.log)
	}
	a.adopt(ctx)
	start(a.sessions.Run)
	a.mu.Lock()
	a.busyNow()
	a.mu.Unlock()
	startWindow := a.peerBook.FenceWindow()
	if a.handover.Inherited() {
		startWindow = 0 // the deadline may be close
	}
	if a.cfg.Peers != nil {
		a.wg.Go(func() { a.poller.Run(ctx, startWindow) })
		start(a.prober.Run)
		start(a.watchNetwork)
	}
	if a.cfg.Witnesses != nil {
		a.wg.Go(func() {
			wake.Sleep(ctx, startWindow/3) // An agent that knows nothing of its lease normally gets one in that time.
			a.extender.Run(ctx)
		})
	}
	if err := a.join(ctx); err != nil {
		return quiet(ctx, err)
	}

	if a.cfg.Supervisors == nil { // the pool is the agent's own
		a.supervisors.Fill()
		defer a.supervisors.Close()
	}
	start(a.workLoop)
	start(a.members.Run)
	start(a.health.selfCheck.Run)
	start(a.health.storage.Run)
	start(a.health.links.Run)
	if a.health.imitatedGPUs != nil {
		start(a.health.imitatedGPUs.Run)
	}
	start(a.watcher.Run)
	start(func(ctx context.Context) { a.firstErrors.Run(ctx, a.listSpools) })
	if !a.isKeeper() {
		start(a.health.site.Run)
		start(a.health.repairs.Run)
		start(a.containers.ExpireNamed)
		start(a.containers.SweepJobs)
		start(a.compiled.Run)
		start(a.checkpoints.Local().Run)
		a.wg.Go(func() { a.health.retest.Run(ctx, a.health.checkAfterFailure, a.news.Notify) })
	}
	var inventoryChanged atomic.Bool
	if a.cfg.Accelerators != nil {
		a.wg.Go(func() {
			if a.health.gpus.Run(ctx) {
				inventoryChanged.Store(true)
				cancel()
			}
		})
	}
	a.work.Notify()
	err := a.runSync(ctx)
	if inventoryChanged.Load() {
		return ErrInventoryChanged
	}
	return quiet(ctx, err)
}

// quiet makes the end that the caller ordered no error.
func quiet(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// Close gives the directory up. Run must have returned.
func (a *Agent) Close() error {
	a.records.writes.Wait()
	a.stopTimers()
	var errs []error
	if a.journal != nil {
		errs = append(errs, a.journal.Close())
	}
	errs = append(errs, a.extensionFile.Close(), a.handover.Close())
	if a.lock != nil {
		errs = append(errs, flock.Release(a.lock))
	}
	return errors.Join(errs...)
}

// stopTimers lets go of what is not a file.
func (a *Agent) stopTimers() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.stopped = true
	a.retention.Stop()
	if a.leaseTimer != nil {
		a.leaseTimer.Stop()
	}
	for _, at := range a.attempts {
		for _, s := range at.steps {
			s.closePort()
			if s.force != nil {
				s.force.Stop()
			}
		}
	}
}

// touch tells readers and the loop that reconciles that something on the node has changed. The controllers learn of it
// with the next Sync: readiness and reports are all that they wait for (announce). a.mu must be held.
func (a *Agent) touch() {
	a.touchedAt = a.boot()
	a.show()
	a.busyNow()
	a.work.Notify()
}

// show tells readers of output that something has changed. a.mu must be held.
func (a *Agent) show() {
	close(a.changed)
	a.changed = make(chan struct{})
}

// announce is touch for what the controllers wait for: they are told at once. a.mu must be held.
func (a *Agent) announce() {
	a.touch()
	a.news.Notify()
}

func (a *Agent) fault(point string) {
	if a.cfg.Fault != nil {
		a.cfg.Fault(point)
	}
}

// SocketPath is where the agent issues tokens to local users.
func (a *Agent) SocketPath() string { return SocketIn(a.cfg.Dir) }
