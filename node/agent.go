package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/health"
	"github.com/muster-hpc/muster/node/internal/blobs"
	"github.com/muster-hpc/muster/node/internal/conditions"
	"github.com/muster-hpc/muster/node/internal/confine"
	"github.com/muster-hpc/muster/node/internal/gpuwatch"
	"github.com/muster-hpc/muster/node/internal/retention"
	"github.com/muster-hpc/muster/node/internal/storage"
	"github.com/muster-hpc/muster/node/internal/wake"
	"github.com/muster-hpc/muster/node/journal"
	"github.com/muster-hpc/muster/node/ledger"
	"github.com/muster-hpc/muster/node/progress"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/run/cgroup"
	"github.com/muster-hpc/muster/node/run/private"
	"github.com/muster-hpc/muster/node/witness"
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
	// Addresses are API addresses of controllers (host:port). They are tried beside the remembered ones until a controller names the members.
	Addresses []string
	// Controllers calls them.
	Controllers Controllers
	// Detour calls them through other nodes; nil means that there is no such way.
	Detour Detour
	// Peers speaks with other agents; nil means that nobody is asked.
	Peers witness.Peers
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
	// Accelerators are watched ones; nil means that none are: then those of Spec are declared.
	Accelerators Accelerators
	// Checkpoints looks at the checkpoints of jobs; nil means that nobody does.
	Checkpoints ledger.Files
	// Commands is a directory of commands that jobs find at the end of their PATH, absolute; empty means none.
	Commands string
	// Blobs remembers scripts and environments; nil means one for this agent alone.
	Blobs *BlobCache
	// ControllersChanged is called with the API addresses that GetBlob may use, whenever they may have changed; it must not block, nor
	// call the agent.
	ControllersChanged func(addresses []string)
	// Joined is called each time a controller admitted the agent; it must not block.
	Joined func(*nodev1.JoinResponse)
	// Fault is called at named points of the agent's work, for tests that kill it there; nil in programs.
	Fault func(point string)
	// Boot returns the boot-time clock; nil means CLOCK_BOOTTIME. Deadlines of supervisors are on the real one.
	Boot func() time.Duration
	// Log gets structured lines.
	Log *slog.Logger
}

// Agent is one agent of one node. Its methods are safe for concurrent use.
type Agent struct {
	cfg      Config
	log      *slog.Logger
	boot     func() time.Duration
	lock     *os.File
	instance *apiv1.Instance
	// reborn: the directory was that of the node before the machine was booted anew.
	reborn bool
	// kernelBoot is the kernel's boot id, which supervisors know; the instance's may be a declared one.
	kernelBoot string
	journal    *journal.Journal
	// supervisors launches them; own says that the pool is the agent's.
	supervisors *run.Pool
	own         bool
	isolation   confine.Node
	binder      binder
	blobs       *blobs.Fetcher
	// forceAfter and stuckAfter are the constants, and pulse is made of them; tests have less patience.
	forceAfter, stuckAfter time.Duration
	pulse                  pulse

	// conditions collects what selfCheck, gpus and storage find. health runs the site's programs and keeps their results itself.
	conditions *conditions.Set
	selfCheck  *conditions.SelfCheck
	gpus       *gpuwatch.Watcher
	health     *health.Checks
	retest     *conditions.Retest
	// storage checks the directories of jobs.
	storage *storage.Monitor
	// ledger looks after the checkpoints of jobs, nil if nobody does; progress hears their heartbeats.
	ledger   *ledger.Keeper
	progress *progress.Watch

	// work wakes the loop that reconciles; news has a Sync sent at once.
	work, news wake.Signal
	// wg counts what Run started and waits for.
	wg sync.WaitGroup

	mu       sync.Mutex
	attempts map[attemptKey]*attempt
	// stopped: Run has ended, and timers do nothing any more.
	stopped bool
	// changed is closed and replaced whenever something that readers may wait for has changed.
	changed chan struct{}
	control control
	// membership is the cluster that the node belongs to; rollback is the last time that its state went back.
	membership membership
	rollback   rollback
	lease      lease
	alone      alone
	detour     detour
	outage     outageState
	// inquiries are the questions about peers that are asked now; asked wakes who looks into them.
	inquiries []*inquiry
	asked     wake.Signal
	// highest is the highest job id of attempts that were forgotten: a restored cluster must not give it out again.
	highest   uint32
	retention *retention.Policy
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
	// reaping: a goroutine makes sure that nothing is left.
	reaping bool
	// ended: an order to end it was seen, or a later placement.
	ended bool
	// report is the number of the journal's line about the reaping; 0 if none was written by this process.
	report uint64
	// settled is when the report was acknowledged, by the boot-time clock.
	settled time.Duration
	// noted is when processes of it that nothing ends were noted, by the boot-time clock; 0 if none were.
	noted time.Duration
	// notice is the one that its tasks were given last; signalAt is when its warning signal is due because of it, by the boot-time clock, 0 if there
	// never was one.
	notice   *apiv1.Notice
	signalAt time.Duration
	// storage is where the job's directories were found before the start; nil before that, and after a restart of the agent.
	storage *apiv1.JobStorage
	// vetted: what a site wants before a job was done, though no step begins here with the job. stopVetting ends that and waits; nil if it has not begun.
	vetted      bool
	stopVetting func()
	// unchecked: it was reported that its checkpoints cannot be looked at here.
	unchecked bool
}

// ErrDirInUse is the error of Open for a directory that another agent has.
var ErrDirInUse = errors.New("another agent uses the directory")

// Open takes possession of the directory, reads what earlier lives of the agent left there, and adopts nothing yet:
// Run does. The error wraps ErrDirInUse if another agent has the directory.
func Open(cfg Config) (*Agent, error) {
	a := &Agent{
		cfg: cfg, log: cfg.Log.With("node", cfg.Spec.GetName()), boot: cfg.Boot,
		work: wake.NewSignal(), news: wake.NewSignal(), changed: make(chan struct{}),
		alone: alone{wake: make(chan struct{}, 1), stop: func() {}}, asked: make(chan struct{}, 1),
		attempts:   make(map[attemptKey]*attempt),
		forceAfter: forceAfter, stuckAfter: stuckAfter, pulse: pulse{pulseEvery, commandTimeout, pulsePatience},
	}
	if a.boot == nil {
		a.boot = func() time.Duration { return time.Duration(run.BootNow()) }
	}
	if a.cfg.Blobs == nil {
		a.cfg.Blobs = NewBlobCache()
	}
	if a.supervisors = cfg.Supervisors; a.supervisors == nil {
		a.supervisors, a.own = run.NewPool(cfg.Supervisor, cfg.IdleSupervisors, a.log), true
	}
	a.isolation = confine.Node{Spec: cfg.Spec, Cgroups: cfg.Groups, Private: cfg.Private, BindCPUs: cfg.BindCPUs}
	a.binder = newBinder(a.isolation)
	a.conditions = conditions.NewSet(a.news.Notify, a.log)
	a.retention = retention.New(retention.DefaultLimits, a.work.Notify)
	a.blobs = &blobs.Fetcher{Cache: &a.cfg.Blobs.cache, Refusal: cfg.Refusal, Log: a.log,
		GetBlob: func(ctx context.Context, req *apiv1.GetBlobRequest) (*apiv1.GetBlobResponse, error) {
			return a.way().GetBlob(ctx, req)
		}}
	a.lease.sent = make(map[uint64]time.Duration)
	if err := a.open(); err != nil {
		return nil, errors.Join(err, a.Close())
	}
	return a, nil
}

func (a *Agent) open() error {
	if err := openDir(a.cfg.Dir); err != nil {
		return err
	}
	if err := a.takeDirectory(); err != nil {
		return err
	}
	// An instance lasts a boot, and so does this clock: numbers go on rising after those of an earlier agent or keeper.
	a.control.sequence = uint64(a.boot() / time.Microsecond)
	if err := a.loadMembership(); err != nil {
		return err
	}
	if err := openDir(a.stepsDir()); err != nil {
		return err
	}
	if err := os.MkdirAll(a.attemptsDir(), 0o700); err != nil {
		return fmt.Errorf("make the agent's directory: %w", err)
	}
	var err error
	if a.kernelBoot, err = run.BootID(); err != nil {
		return err
	}
	boot := a.cfg.BootID
	if boot == "" {
		boot = a.kernelBoot
	}
	if a.instance, a.reborn, err = loadInstance(filepath.Join(a.cfg.Dir, "instance"), boot); err != nil {
		return err
	}
	var damage *journal.Damage
	if a.journal, damage, err = journal.Open(filepath.Join(a.reportsDir(), "journal")); err != nil {
		return err
	}
	if damage != nil {
		a.log.Warn("the end of the journal was damaged and cut off; the ends of steps are taken from their directories",
			"offset", damage.Offset, "bytes", damage.Bytes, "why", damage.Why)
	}
	a.openHealth(boot)
	a.loadWitness()
	if err := a.load(); err != nil {
		return err
	}
	a.openRecovery()
	return nil
}

// openDir makes a directory through which users reach the agent's socket and their scripts: others may pass through, but
// not look around.
func openDir(dir string) error {
	if err := os.MkdirAll(dir, 0o711); err != nil {
		return fmt.Errorf("make the agent's directory: %w", err)
	}
	info, err := os.Stat(dir)
	if err == nil && info.Mode().Perm()&0o111 != 0o111 {
		err = os.Chmod(dir, info.Mode().Perm()|0o111)
	}
	if err != nil {
		return fmt.Errorf("let users through the agent's directory: %w", err)
	}
	return nil
}

func (a *Agent) lockDir() error {
	path := filepath.Join(a.cfg.Dir, "lock")
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return fmt.Errorf("lock the agent's directory: %w", err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		if errors.Is(err, unix.EWOULDBLOCK) {
			return fmt.Errorf("%w %s; stop the other one, or choose another --dir", ErrDirInUse, a.cfg.Dir)
		}
		return fmt.Errorf("lock the agent's directory %s: %w", a.cfg.Dir, err)
	}
	a.lock = f
	return nil
}

// Run serves until ctx ends, which returns nil and leaves all work running, or until the agent cannot be admitted.
// It is called once. An agent also returns with ErrSuperseded, a lease keeper with ErrKeeperNotNeeded.
func (a *Agent) Run(ctx context.Context) error {
	life, end := context.WithCancel(ctx)
	var replaced error
	var watching sync.WaitGroup
	watching.Go(func() {
		if replaced = a.watchOutage(life); replaced != nil {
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
	ctx, cancel := context.WithCancel(ctx)
	defer a.wg.Wait()
	defer a.stopTimers()
	defer cancel()
	if !a.isKeeper() {
		a.isolation.RemoveStale(ctx, a.unreapedAttempts(), a.log)
	}
	a.adopt(ctx)
	a.mu.Lock()
	a.busyNow()
	a.mu.Unlock()
	if a.cfg.Peers != nil {
		a.wg.Go(func() { a.aloneLoop(ctx) })
		a.wg.Go(func() { a.questionLoop(ctx) })
		a.alone.wake.Notify() // nobody knows when the lease of the life before was over
	}
	if err := a.join(ctx); err != nil {
		return quiet(ctx, err)
	}
	if a.own {
		a.supervisors.Fill()
		defer a.supervisors.Close()
	}
	a.wg.Go(func() { a.workLoop(ctx) })
	a.wg.Go(func() { a.saveMembershipLoop(ctx) })
	if !a.isKeeper() {
		a.wg.Go(func() { a.health.Run(ctx) })
		a.wg.Go(func() { a.retest.Run(ctx, a.checkAfterFailure, a.news.Notify) })
	}
	a.wg.Go(func() { a.selfCheck.Run(ctx) })
	a.wg.Go(func() { a.storage.Run(ctx) })
	a.wg.Go(func() { a.progress.Run(ctx) })
	if a.ledger != nil {
		a.wg.Go(func() {
			<-ctx.Done()
			a.ledger.Wait()
		})
	}
	var other atomic.Bool
	if a.cfg.Accelerators != nil {
		a.wg.Go(func() {
			if a.gpus.Run(ctx) {
				other.Store(true)
				cancel()
			}
		})
	}
	a.work.Notify()
	err := a.syncLoop(ctx)
	if other.Load() {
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
	a.stopTimers()
	var errs []error
	if a.journal != nil {
		errs = append(errs, a.journal.Close())
	}
	if a.outage.link != nil {
		errs = append(errs, a.outage.link.Close())
	}
	if a.lock != nil {
		errs = append(errs, a.lock.Close())
	}
	return errors.Join(errs...)
}

// stopTimers lets go of what is not a file.
func (a *Agent) stopTimers() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.stopped = true
	a.retention.Stop()
	if a.lease.watch != nil {
		a.lease.watch.Stop()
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
