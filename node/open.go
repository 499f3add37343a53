package node

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/node/internal/binding"
	"github.com/muster-hpc/muster/node/internal/blobs"
	"github.com/muster-hpc/muster/node/internal/compilecache"
	"github.com/muster-hpc/muster/node/internal/confine"
	"github.com/muster-hpc/muster/node/internal/contact"
	"github.com/muster-hpc/muster/node/internal/membership"
	"github.com/muster-hpc/muster/node/internal/reboot"
	"github.com/muster-hpc/muster/node/internal/retention"
	"github.com/muster-hpc/muster/node/internal/writequeue"
	"github.com/muster-hpc/muster/node/journal"
	"github.com/muster-hpc/muster/node/lease"
	"github.com/muster-hpc/muster/node/lease/handover"
	"github.com/muster-hpc/muster/node/lease/peers"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/ops/telemetry/jobtrace"
)

// ErrDirInUse is the error of Open for a directory that another agent has.
var ErrDirInUse = errors.New("another agent uses the directory")

// identity tells this agent from others that have used the node's name.
type identity struct {
	instance *apiv1.Instance
	// rebooted is set if the directory has the instance of an earlier boot.
	rebooted bool
	// kernelBoot is the kernel's boot id, which supervisors know. The instance may have a declared one.
	kernelBoot string
}

// Open takes possession of the directory and reads what earlier agents left there. It adopts nothing yet: Run does. The error
// wraps ErrDirInUse if another agent has the directory.
func Open(cfg Config) (*Agent, error) {
	a := newAgent(cfg)
	if err := a.open(); err != nil {
		return nil, errors.Join(err, a.Close())
	}
	return a, nil
}

// newAgent creates the parts that do not need the directory.
func newAgent(cfg Config) *Agent {
	traces := &traceIndex{byJob: map[uint32]attemptTrace{}}
	a := &Agent{
		cfg:         cfg,
		log:         jobtrace.WithTraceIDs(cfg.Log.With("node", cfg.Spec.GetName()), traces.find),
		traces:      traces,
		boot:        cfg.Boot,
		timeouts:    timeouts{forceAfter, stuckAfter, pingTimeouts{pingInterval, commandTimeout, pingAfterContinue}},
		handover:    new(handover.Handover),
		paths:       jobPaths{node: cfg.Spec.GetName(), hasPrivateDirs: cfg.Private != nil},
		isolation:   confine.Node{Spec: cfg.Spec, Cgroups: cfg.Groups, Private: cfg.Private, BindCPUs: cfg.BindCPUs},
		supervisors: cfg.Supervisors,
		work:        wake.NewSignal(),
		news:        wake.NewSignal(),
		outageEnded: wake.NewSignal(),
		reconciled:  wake.NewSignal(),
		attempts:    make(map[attemptKey]*attempt),
		index:       newAttemptIndex(),
		changed:     make(chan struct{}),
	}
	if a.boot == nil {
		a.boot = func() time.Duration { return time.Duration(run.BootNow()) }
	}
	if a.cfg.Blobs == nil {
		a.cfg.Blobs = NewBlobCache()
	}
	if a.supervisors == nil {
		a.supervisors = run.NewPool(cfg.Supervisor, cfg.IdleSupervisors, a.log)
	}
	a.connectSessions()
	a.binder = binding.New(a.isolation)
	a.records = recordStore{dir: cfg.Dir, node: cfg.Spec.GetName(), isKeeper: a.isKeeper(), log: a.log, writes: new(writequeue.Queue)}
	a.retention = retention.New(retention.DefaultLimits, a.work.Notify)
	return a
}

// open first makes this process the one that acts for the node, and only then reads the directory.
func (a *Agent) open() error {
	dir := a.cfg.Dir
	if err := openDir(dir, agentDirMode); err != nil {
		return err
	}
	takeOver := a.takeOverAsAgent
	if a.isKeeper() {
		takeOver = a.takeOverAsKeeper
	}
	if err := takeOver(); err != nil {
		return err
	}
	if err := a.openContact(); err != nil {
		return err
	}
	if err := openDir(stepsDir(dir), stepsDirMode); err != nil {
		return err
	}
	if err := os.MkdirAll(attemptsDir(dir), 0o700); err != nil {
		return fmt.Errorf("make the agent's directory: %w", err)
	}
	var err error
	if a.identity, err = loadIdentity(dir, a.cfg.BootID); err != nil {
		return err
	}
	a.interruptRunLogAfterReboot()
	a.openWitnesses()
	if a.journal, err = openJournal(a.reportsDir(), a.log); err != nil {
		return err
	}
	a.health = openHealth(&a.cfg, a.instance.GetBootId(), a.liveCookies, a.unreapedAttempts, a.news.Notify, a.log)
	a.rebooter = reboot.New(reboot.Config{
		Program: a.cfg.RebootProgram, Dir: dir, Node: a.cfg.Spec.GetName(), BootID: a.instance.GetBootId(), Log: a.log,
	})
	a.lease = lease.New(a.boot, a.handover)
	if err := a.load(); err != nil {
		return err
	}
	if a.checkpoints, err = openCheckpoints(a); err != nil {
		return err
	}
	if a.containers, err = openContainers(a); err != nil {
		return err
	}
	a.compiled = compilecache.Open(a.cfg.Dir, a.rebooted, a.log)
	a.watcher = newWatcher(a)
	a.hooks = a.listHooks()
	return nil
}

// openContact creates the parts that call controllers and other nodes. It starts nothing.
func (a *Agent) openContact() error {
	cfg := &a.cfg
	var err error
	a.members, err = membership.Load(membership.Config{
		Dir: cfg.Dir, Node: cfg.Spec.GetName(), Addresses: cfg.Addresses, Changed: cfg.ControllersChanged, Log: a.log,
	})
	if err != nil {
		return err
	}
	a.hostAccess = loadHostAccess(cfg.Dir, a.log)
	a.peerBook = peers.LoadBook(cfg.Dir, cfg.Spec.GetName(), a.log)
	a.network = peers.NewPaths(new(net.Dialer))
	a.poller = peers.NewPoller(peers.PollerConfig{
		Client: cfg.Peers, Now: a.boot, NextPoll: a.nextPeerPoll, Extend: a.extendDeadline, OutageEnded: a.outageEnded.Notify,
	})
	a.prober = peers.NewProber(cfg.Peers, a.news.Notify, a.log)
	a.client = contact.New(contact.Config{
		Direct: cfg.Controllers, Relay: cfg.Detour, HasPeers: a.peerBook.HasPeers, Refusal: cfg.Refusal, Members: a.members, Now: a.boot, Log: a.log,
		Wakeups: cfg.Wakeups,
	})
	a.blobs = &blobs.Fetcher{Cache: &cfg.Blobs.cache, GetBlob: a.client.GetBlob, Refusal: cfg.Refusal, Log: a.log}
	return nil
}

func loadIdentity(dir, declaredBoot string) (identity, error) {
	kernelBoot, err := run.BootID()
	if err != nil {
		return identity{}, err
	}
	instance, rebooted, err := loadInstance(filepath.Join(dir, "instance"), cmp.Or(declaredBoot, kernelBoot))
	return identity{instance: instance, rebooted: rebooted, kernelBoot: kernelBoot}, err
}

func openJournal(dir string, log *slog.Logger) (*journal.Journal, error) {
	j, damage, err := journal.Open(filepath.Join(dir, "journal"))
	if err == nil && damage != nil {
		log.Warn("the end of the journal was damaged and cut off; the ends of steps are taken from their directories",
			"offset", damage.Offset, "bytes", damage.Bytes, "why", damage.Why)
	}
	return j, err
}

// lockDir excludes other agents from a directory until the returned file is given to flock.Release.
func lockDir(dir string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock the agent's directory: %w", err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		if errors.Is(err, unix.EWOULDBLOCK) {
			return nil, fmt.Errorf("%w %s; stop the other one, or choose another --dir", ErrDirInUse, dir)
		}
		return nil, fmt.Errorf("lock the agent's directory %s: %w", dir, err)
	}
	return f, nil
}

// Users pass through these directories to the agent's socket and their scripts. They must also be able to open the agent's
// directory, as crun does when it mounts that read-only.
const agentDirMode, stepsDirMode os.FileMode = 0o755, 0o711

// openDir makes a directory with at least the permissions of mode.
func openDir(dir string, mode os.FileMode) error {
	if err := os.MkdirAll(dir, mode); err != nil {
		return fmt.Errorf("make the agent's directory: %w", err)
	}
	info, err := os.Stat(dir)
	if err == nil && info.Mode().Perm()&mode != mode {
		err = os.Chmod(dir, info.Mode().Perm()|mode)
	}
	if err != nil {
		return fmt.Errorf("let users through the agent's directory: %w", err)
	}
	return nil
}
