package gpuwatch

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/gpu"
	"github.com/muster-hpc/muster/node/internal/conditions"
	"github.com/muster-hpc/muster/node/internal/usage"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/wake"
)

// Owner owns the conditions of GPUs.
const Owner = gpu.Check

// codeUnknown says that the probe gives no readings.
const codeUnknown = "GPU_UNKNOWN"

const (
	// maxConditions is the share of GPUs in the 64 conditions of a Sync.
	maxConditions = 20
	// refreshInterval is the longest time between evaluations: findings expire without a notification.
	refreshInterval = time.Minute
	// unknownAfter is how long the probe may be silent before that is reported. It may be restarting, or the driver reloading.
	unknownAfter = time.Minute
	// readPatience keeps a hung driver from delaying a restart for longer.
	readPatience = 10 * time.Second
	// inventorySettle is how long the inventory must differ from the specification: a GPU that is being reset comes back sooner.
	inventorySettle = 10 * time.Second
	// The processes on GPUs are listed firstScanDelay after the start, scanAfterJob after a job has ended, when their number rises,
	// and every scanInterval; every strayScanInterval while there are processes of no job, or the driver has failed. Each listing starts
	// a process that loads the driver's library, and so also tests that a new job could.
	firstScanDelay    = 30 * time.Second
	scanAfterJob      = 2 * time.Second
	scanInterval      = 5 * time.Minute
	strayScanInterval = 15 * time.Second
)

// Monitor is the part of gpu.Monitor that a Watcher uses.
type Monitor interface {
	// Inventory is what the node has, as last known, and how old that is; nil if nothing ever was.
	Inventory() (*nodev1.GpuInventory, time.Duration)
	// Readings is the last reading; nil if there is none.
	Readings() *nodev1.GpuHealth
	// Health is what is wrong.
	Health() []gpu.Finding
	// Changed is closed at the next change of what is wrong.
	Changed() <-chan struct{}
	// Forget drops what is remembered of one: its errors, and if the driver no longer lists it the accelerator itself.
	Forget(uuid string)
	// Processes asks who uses them.
	Processes(ctx context.Context) ([]*nodev1.GpuProcess, error)
}

// Config is the input of a Watcher.
type Config struct {
	// Dir is the agent's directory.
	Dir string
	// Spec is the specification that the node joins with.
	Spec *apiv1.NodeSpec
	// Monitor is used by Run only.
	Monitor Monitor
	// LiveCookies returns the cookies of the steps that have not ended.
	LiveCookies func() []string
	// JobPIDs returns the processes in the cgroups of jobs, login sessions included. It is nil on a node without cgroups.
	JobPIDs func() ([]int, error)
	// Conditions receives the results.
	Conditions *conditions.Set
	Log        *slog.Logger
}

// Watcher keeps the conditions of a node's GPUs up to date.
type Watcher struct {
	cfg               Config
	drain             *drainState
	resumed, jobEnded wake.Signal
	// readRequests has a channel for each ReadNow, which Run closes.
	readRequests chan chan struct{}
	// isTesting is set during the test after a repair.
	isTesting atomic.Bool

	// The fields below belong to Run.
	started  time.Time
	nextScan time.Time
	// strays are the findings about processes of no job, from the last successful scan.
	strays []gpu.Finding
	// processes is the number of processes in the last reading that was looked at.
	processes uint32
	// mismatchSince is zero while the inventory matches the specification.
	mismatchSince time.Time
	// clearedUntil is the last resume for which errors were cleared.
	clearedUntil time.Time
	// resumeProbe is set while the probe is paused for a drain.
	resumeProbe func()
}

// New reads the drain state that an earlier agent left. It starts nothing.
func New(cfg Config) *Watcher {
	return &Watcher{
		cfg: cfg, drain: loadDrainState(cfg.Dir, cfg.Log), resumed: wake.NewSignal(), jobEnded: wake.NewSignal(),
		readRequests: make(chan chan struct{}),
	}
}

// ObserveDrain takes from a response whether an operator has the node drained, and how often it was resumed.
func (w *Watcher) ObserveDrain(drained bool, resumes uint32) {
	if isNewDrain := drained && !w.drain.isDrained(); w.drain.observe(drained, resumes) || isNewDrain {
		w.resumed.Notify()
	}
}

// JobEnded schedules a scan for processes that the job left on its GPUs.
func (w *Watcher) JobEnded() { w.jobEnded.Notify() }

// refresher is a Monitor that can take a reading out of turn.
type refresher interface{ Refresh(context.Context) }

// ReadNow returns when the conditions show a new reading, or after readPatience. A task often crashes before the next regular one.
func (w *Watcher) ReadNow(ctx context.Context) {
	if !w.canRead() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, readPatience)
	defer cancel()
	w.read(ctx)
}

func (w *Watcher) canRead() bool {
	_, canRefresh := w.cfg.Monitor.(refresher)
	return canRefresh && len(w.cfg.Spec.GetGpus()) > 0
}

// read returns when Run has tried to take a reading and has published the conditions, or when ctx ends.
func (w *Watcher) read(ctx context.Context) {
	done := make(chan struct{})
	select {
	case w.readRequests <- done:
	case <-ctx.Done():
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// Run watches until ctx ends, or until the inventory has differed from the specification for inventorySettle.
func (w *Watcher) Run(ctx context.Context) (inventoryChanged bool) {
	w.started = time.Now()
	w.nextScan = w.started.Add(firstScanDelay)
	defer func() {
		if w.resumeProbe != nil {
			w.resumeProbe()
		}
	}()
	for {
		changed := w.cfg.Monitor.Changed()
		now := time.Now()
		w.followDrain()
		w.clearErrorsAfterResume()
		if w.hasInventoryChanged(now) {
			return true
		}
		if !now.Before(w.nextScan) || w.hasNewProcesses() {
			w.scanProcesses(ctx, false)
		}
		if soon := time.Now().Add(strayScanInterval); w.hasDriverFailed() && soon.Before(w.nextScan) {
			w.nextScan = soon
		}
		w.publishConditions(now)
		select {
		case <-ctx.Done():
			return false
		case <-changed:
		case <-w.resumed:
		case done := <-w.readRequests:
			w.followDrain()
			w.clearErrorsAfterResume()
			w.cfg.Monitor.(refresher).Refresh(ctx)
			w.processes = 0 // A stranger may have taken the place of a task in the count.
			if w.hasNewProcesses() {
				w.scanProcesses(ctx, true)
			}
			w.publishConditions(time.Now())
			close(done)
		case <-w.jobEnded:
			w.nextScan = time.Now().Add(scanAfterJob)
		case <-time.After(w.nextDelay()):
		}
	}
}

func (w *Watcher) nextDelay() time.Duration {
	delay := min(refreshInterval, time.Until(w.nextScan))
	if !w.mismatchSince.IsZero() {
		delay = min(delay, inventorySettle)
	}
	if w.cfg.Monitor.Readings() == nil {
		delay = min(delay, unknownAfter/4)
	}
	return max(delay, time.Second)
}

// clearErrorsAfterResume drops the errors that the operator has dealt with. The probe finds a persisting fault again.
func (w *Watcher) clearErrorsAfterResume() {
	resumedAt := w.drain.lastResume()
	if !resumedAt.After(w.clearedUntil) {
		return
	}
	w.clearedUntil = resumedAt
	cleared := map[string]bool{}
	for _, f := range w.cfg.Monitor.Health() {
		isOldError := f.UUID != "" && f.Since.Before(resumedAt) && f.Code != gpu.CodeProcessLeft
		if isOldError && !cleared[f.UUID] {
			cleared[f.UUID] = true
			w.cfg.Log.Info("the node was resumed; clearing the errors of a GPU", "gpu", f.UUID, "code", f.Code)
			w.cfg.Monitor.Forget(f.UUID)
		}
	}
}

func (w *Watcher) hasInventoryChanged(now time.Time) bool {
	inventory, _ := w.cfg.Monitor.Inventory()
	if inventory == nil || matchesSpec(inventory, w.cfg.Spec) {
		w.mismatchSince = time.Time{}
		return false
	}
	if w.mismatchSince.IsZero() {
		w.mismatchSince = now
	}
	return now.Sub(w.mismatchSince) >= inventorySettle
}

// hasNewProcesses reports whether the readings count more processes than at the last call. It needs cgroups: nothing else tells
// what a job has just left behind from a stranger, whose memory would explain that job's failure.
func (w *Watcher) hasNewProcesses() bool {
	before := w.processes
	w.processes = 0
	for _, reading := range w.cfg.Monitor.Readings().GetGpus() {
		w.processes += reading.GetProcesses()
	}
	return w.processes > before && w.cfg.JobPIDs != nil
}

// scanProcesses updates strays. A failed scan leaves them as they are. followsFailure is set if a job has only just failed.
func (w *Watcher) scanProcesses(ctx context.Context, followsFailure bool) {
	inventory, _ := w.cfg.Monitor.Inventory()
	w.nextScan = time.Now().Add(scanInterval)
	if len(inventory.GetDevices()) == 0 {
		return
	}
	processes, isInJob, err := w.listProcesses(ctx)
	if err != nil {
		w.cfg.Log.Debug("cannot list the processes on the GPUs", "err", err)
		return
	}
	// In a container, some drivers report the host's process ids, or none. A driver may also list a process that has just exited.
	if followsFailure || len(w.cfg.LiveCookies()) > 0 {
		processes = slices.DeleteFunc(slices.Clone(processes), func(p *nodev1.GpuProcess) bool { return !usage.IsVisible(int(p.Pid)) })
	}
	w.strays = gpu.Left(inventory, processes, func(pid uint32) bool { return isInJob(int(pid)) || usage.BelongsToCheck(int(pid)) })
	if len(w.strays) > 0 {
		w.nextScan = time.Now().Add(strayScanInterval)
	}
}

func (w *Watcher) hasDriverFailed() bool {
	return slices.ContainsFunc(w.cfg.Monitor.Health(), func(f gpu.Finding) bool {
		return f.Code == gpu.CodeDriverUnknown && f.Severity == gpu.SeverityFailed
	})
}

func (w *Watcher) publishConditions(now time.Time) {
	// Until this owner has published, the controllers keep the node's old conditions. A node without GPUs never gets a reading.
	awaitsFirstReading := len(w.cfg.Spec.GetGpus()) > 0 && w.cfg.Monitor.Readings() == nil && now.Sub(w.started) < unknownAfter
	if awaitsFirstReading && !w.hasDriverFailed() {
		return
	}
	findings := append(w.healthFindings(), w.strays...)
	inventory, _ := w.cfg.Monitor.Inventory()
	list := gpu.Conditions(inventory, findings)
	for _, c := range list {
		c.GpuMask = truncateMask(c.GpuMask, len(w.cfg.Spec.GetGpus()))
	}
	// A failure only of GPUs that the controllers do not know yet now has an empty mask, which would fail the whole node.
	list = slices.DeleteFunc(list, func(c *apiv1.Condition) bool { return len(c.GpuMask) == 0 && c.Severity == conditions.Failed })
	w.cfg.Conditions.Replace(Owner, list[:min(len(list), maxConditions)])
}

// healthFindings returns the monitor's findings. Silence of the probe is left out while it is brief, and then is information only.
func (w *Watcher) healthFindings() []gpu.Finding {
	var findings []gpu.Finding
	for _, f := range w.cfg.Monitor.Health() {
		isSilence := f.UUID == "" && len(f.Devices) == 0 && f.Verdict == gpu.Unknown
		if isSilence {
			isBrief := !f.Since.IsZero() && clustertime.Now().Sub(f.Since) < unknownAfter && w.cfg.Monitor.Readings() != nil
			if isBrief {
				continue
			}
			f.Code, f.Severity, f.EndsWork = codeUnknown, gpu.SeverityInfo, false
		}
		findings = append(findings, f)
	}
	return findings
}
