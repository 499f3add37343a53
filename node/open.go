package node

import (
	"cmp"
	"errors"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/muster-hpc/muster/node/internal/access"
	"github.com/muster-hpc/muster/node/internal/agentdir"
	"github.com/muster-hpc/muster/node/internal/blobs"
	"github.com/muster-hpc/muster/node/internal/confine"
	"github.com/muster-hpc/muster/node/internal/contact"
	"github.com/muster-hpc/muster/node/internal/jobdirs"
	"github.com/muster-hpc/muster/node/internal/membership"
	"github.com/muster-hpc/muster/node/internal/nodehealth"
	"github.com/muster-hpc/muster/node/internal/notices"
	"github.com/muster-hpc/muster/node/internal/reboot"
	"github.com/muster-hpc/muster/node/internal/retention"
	"github.com/muster-hpc/muster/node/internal/runlog"
	"github.com/muster-hpc/muster/node/internal/runner"
	"github.com/muster-hpc/muster/node/internal/steptrace"
	"github.com/muster-hpc/muster/node/internal/warming"
	"github.com/muster-hpc/muster/node/journal"
	"github.com/muster-hpc/muster/node/lease/handover"
	"github.com/muster-hpc/muster/node/lease/peers"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/watch/postmortem"
	"github.com/muster-hpc/muster/node/workorder"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/ops/telemetry/jobtrace"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// identity tells this agent from others that have used the node's name.
type identity struct {
	instance *apiv1.Instance
	// rebooted is set if the directory has the instance of an earlier boot.
	rebooted bool
	// kernelBoot is the kernel's boot id, which supervisors know. The instance may have a declared one.
	kernelBoot string
}

// Open takes possession of the directory and reads what earlier agents left there. It adopts nothing yet: Run does. The error
// wraps agentdir.ErrInUse if another agent has the directory.
func Open(cfg Config) (*Agent, error) {
	a := newAgent(cfg)
	if err := a.open(); err != nil {
		return nil, errors.Join(err, a.Close())
	}
	return a, nil
}

// newAgent creates the parts that do not need the directory.
func newAgent(cfg Config) *Agent {
	traces := new(steptrace.Index)
	a := &Agent{
		cfg:         cfg,
		log:         jobtrace.WithTraceIDs(cfg.Log.With("node", cfg.Spec.GetName()), traces.Find),
		traces:      traces,
		boot:        cfg.Boot,
		timeouts:    timeouts{forceAfter, stuckAfter, runner.DefaultPingTimeouts},
		handover:    new(handover.Handover),
		paths:       workorder.Paths{Node: cfg.Spec.GetName(), HasPrivateDirs: cfg.Private != nil},
		isolation:   confine.Node{Spec: cfg.Spec, Cgroups: cfg.Groups, Private: cfg.Private, BindCPUs: cfg.BindCPUs},
		supervisors: cfg.Supervisors,
		work:        wake.NewSignal(),
		news:        wake.NewSignal(),
		outageEnded: wake.NewSignal(),
		reconciled:  wake.NewSignal(),
		attempts:    newAttemptTable(),
		changed:     make(chan struct{}),
	}
	a.isolation.Loans = new(confine.Loans)
	if a.boot == nil {
		a.boot = func() time.Duration { return time.Duration(run.BootNow()) }
	}
	if a.cfg.Observer == nil {
		a.cfg.Observer = noObserver{}
	}
	if a.cfg.Blobs == nil {
		a.cfg.Blobs = NewBlobCache()
	}
	if a.supervisors == nil {
		a.supervisors = run.NewPool(cfg.Supervisor, 0, a.log)
	}
	a.connectSessions()
	a.records = agentdir.NewStore(cfg.Dir, cfg.Spec.GetName(), cfg.isKeeper(), a.log)
	a.notices = notices.Writer{Store: a.records, Now: a.boot, Wake: a.work.Notify, Log: a.log}
	a.retention = retention.New(retention.DefaultLimits, a.work.Notify)
	return a
}

// open first makes this process the one that acts for the node, and only then reads the directory.
func (a *Agent) open() error {
	dir := a.cfg.Dir
	if err := agentdir.Make(dir); err != nil {
		return err
	}
	takeOver := a.takeOverAsAgent
	if a.cfg.isKeeper() {
		takeOver = a.takeOverAsKeeper
	}
	if err := takeOver(); err != nil {
		return err
	}
	if err := a.openContact(); err != nil {
		return err
	}
	if err := agentdir.MakeRecordDirs(dir); err != nil {
		return err
	}
	var err error
	if a.identity, err = loadIdentity(dir, a.cfg.BootID); err != nil {
		return err
	}
	if a.rebooted && !a.cfg.isKeeper() { // The last records before the reboot may not have reached the disk.
		if err := runlog.At(dir).Interrupt(); err != nil {
			a.log.Warn("cannot write the log of finished attempts", "err", err)
		}
	}
	a.lease = openLease(a)
	a.runners = runner.Config{
		Pool: a.supervisors, Now: a.boot, Handover: a.handover, DeadlineExtended: a.lease.AdoptDeadline, Fault: a.fault, Log: a.log,
	}
	if a.journal, err = openJournal(a.cfg.reportsDir(), a.log); err != nil {
		return err
	}
	a.health = openHealth(a)
	a.rebooter = reboot.New(reboot.Config{
		Program: a.cfg.RebootProgram, Dir: dir, Node: a.cfg.Spec.GetName(), BootID: a.instance.GetBootId(), Log: a.log,
	})
	if err := a.load(); err != nil {
		return err
	}
	return a.openJobParts()
}

// openJobParts creates the parts that launch and watch jobs. The stored attempts have been read.
func (a *Agent) openJobParts() (err error) {
	node := a.cfg.Spec.GetName()
	a.accounts = access.Accounts{Node: node, Hosts: a.hosts, Storage: a.health.Storage}
	a.dirs = jobdirs.New(jobdirs.Config{
		Monitor: a.health.Storage, Paths: a.paths, UserOf: a.accounts.User, Settings: a.Settings, Changed: a.work.Notify,
	})
	if a.checkpoints, err = openCheckpoints(a); err != nil {
		return err
	}
	if a.containers, err = openContainers(a); err != nil {
		return err
	}
	a.compiled = openCompileCaches(a)
	a.blobs = &blobs.Fetcher{Cache: &a.cfg.Blobs.cache, GetBlob: a.client.GetBlob, Refusal: a.cfg.Refusal, Log: a.log}
	a.warmer = warming.New(newSpareNode(a), a.log)
	a.preparer = newPreparer(a)
	a.readiness = newReadinessProber(a)
	a.restore = newRestoreTracker(a)
	a.watcher = newWatcher(a)
	a.examiner = &postmortem.Examiner{Node: node, Watcher: a.watcher, UserOf: a.accounts.User, Append: a.append, Log: a.log}
	a.faults = newFaultReporter(a)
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
	a.hosts = access.LoadHosts(cfg.Dir, a.log)
	a.peerBook = peers.LoadBook(cfg.Dir, cfg.Spec.GetName(), a.log)
	a.prober = peers.NewProber(cfg.Peers, a.news.Notify, a.log)
	a.client = contact.New(contact.Config{
		Direct: cfg.Controllers, Relay: cfg.Detour, HasPeers: a.peerBook.HasPeers, Refusal: cfg.Refusal, Members: a.members, Now: a.boot, Log: a.log,
		Wakeups: cfg.Wakeups,
	})
	return nil
}

func openHealth(a *Agent) *nodehealth.Monitor {
	cfg := nodehealth.Config{
		Dir: a.cfg.Dir, Spec: a.cfg.Spec, Commands: a.cfg.Commands, Groups: a.cfg.Groups, Accelerators: a.cfg.Accelerators,
		SharesGPUs: a.cfg.SharesGPUs, Fabric: a.cfg.Fabric, BootID: a.instance.GetBootId(),
		LiveCookies: a.liveCookies, Attempts: a.unreapedAttempts, Changed: a.news.Notify, Log: a.log,
	}
	if keeper := a.cfg.Keeper; keeper != nil {
		cfg.IsKeeper, cfg.GPUConditions = true, keeper.GPUConditions
	}
	return nodehealth.Open(cfg)
}

func loadIdentity(dir, declaredBoot string) (identity, error) {
	kernelBoot, err := run.BootID()
	if err != nil {
		return identity{}, err
	}
	instance, rebooted, err := agentdir.LoadInstance(filepath.Join(dir, "instance"), cmp.Or(declaredBoot, kernelBoot))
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
