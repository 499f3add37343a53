package gpu

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/wake"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

const (
	// defaultTimeout is how long a probe may take for an answer: without the driver's persistence mode the first one
	// initialises every GPU, which takes some seconds each.
	defaultTimeout = 30 * time.Second
	// defaultInterval is how often readings are taken. Errors are reported at once.
	defaultInterval = 10 * time.Second
	// retryMin and retryMax bound the pause before a failed probe is restarted: a hung driver is spared, and a newly loaded one is noticed.
	retryMin, retryMax = time.Second, time.Minute
	// leavePatience is how long a probe whose reader leaves may take to end by itself.
	leavePatience = 100 * time.Millisecond
	// writeEvery is how often at most what is remembered is written: errors may come in storms.
	writeEvery = time.Second
)

// Config says how GPUs are asked.
type Config struct {
	// Program is the path of muster-gpu.
	Program string
	// Args are put behind its verb; for tests (--mock).
	Args []string
	// Timeout is how long it may take for one answer; 0 means 30 s.
	Timeout time.Duration
	// Interval is how often readings are taken; 0 means 10 s.
	Interval time.Duration
	// Memory is the file in which numbers of devices and errors are remembered; empty means nothing is.
	Memory string
	// BootID replaces the kernel's boot id, for declared nodes; errors of another boot are forgotten.
	BootID string
	// Only has the indexes or UUIDs of the GPUs and MIG instances to watch, on a machine that is shared; nil means all.
	Only []string
	// Type replaces the detected type of whole GPUs; empty keeps it. MIG instances keep their profiles.
	Type string
	// Daemons are those of FabricManager and IMEXDaemon that must run, or "none"; empty lets the hardware decide.
	Daemons []string
	// Log is where it says what happens.
	Log *slog.Logger
}

// Monitor keeps a probe running and knows what it said. It is safe for concurrent use.
type Monitor struct {
	cfg      Config
	children *children
	pauses   pauses
	// uptime is readUptime, except in tests.
	uptime func() time.Duration

	mu     sync.Mutex
	facts  Facts
	readAt time.Time
	since  map[string]time.Time
	slowed map[string]Finding
	last   []Finding
	// loadFailure is why new processes cannot load the driver, while the watching probe still can use it; else nil.
	loadFailure *nodev1.GpuUnknown
	// kernelLog is nil unless it is open; kernelLogNext is as in GpuMemory.
	kernelLog     *kernelLog
	kernelLogNext *uint64
	// mayReadKernelLog is false after a boot until the probe has answered or failed, because a PCI address may have a new GPU.
	mayReadKernelLog bool
	// followsAgent says that an earlier agent has run in this boot, and may have cleared errors.
	followsAgent bool
	// hasJudged is false until the first event, which is a change even if it leaves no finding.
	hasJudged bool
	changed   chan struct{}
	unwritten bool
	wroteAt   time.Time
}

// Open returns a Monitor with what is remembered. It starts nothing: that is Run's matter. A memory that can't be read is logged and
// begun anew.
func Open(cfg Config) *Monitor {
	cfg.Timeout = cmp.Or(cfg.Timeout, defaultTimeout)
	cfg.Interval = cmp.Or(cfg.Interval, defaultInterval)
	if cfg.BootID == "" {
		cfg.BootID = bootID()
	}
	m := &Monitor{
		cfg: cfg, children: newChildren(cfg.Program), changed: make(chan struct{}), uptime: readUptime,
		since: map[string]time.Time{}, slowed: map[string]Finding{},
	}
	m.facts.Unknown = &nodev1.GpuUnknown{Sentence: sentenceNotReadYet}
	m.facts.UnknownSince = clustertime.Now()
	m.facts.Daemons, m.facts.Outages = cfg.Daemons, outages{}
	if cfg.Memory != "" {
		kept, err := load(cfg.Memory, cfg.BootID)
		if err != nil {
			cfg.Log.Warn("GPU numbers may change, and recorded errors may be lost", "error", err)
		}
		m.facts.Inventory, m.facts.Xids = kept.Inventory, kept.Xids
		m.facts.Losses, m.kernelLogNext = kept.Losses, kept.KernelLogNext
		m.followsAgent = kept.InventoryTime != nil
		m.mayReadKernelLog = m.followsAgent
		m.facts.ErrorCounters = kept.ErrorCounters
		m.readAt = kept.InventoryTime.AsTime()
	}
	return m
}

// Run watches the GPUs until the context ends, and returns when its probe has ended or was left behind as stuck.
func (m *Monitor) Run(ctx context.Context) {
	defer m.write()
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { m.followKernelLog(ctx) })
	retry := wake.NewBackoff(retryMin, retryMax)
	for ctx.Err() == nil {
		watching, done := m.pauses.admit(ctx)
		if watching == nil {
			return
		}
		answered, unknown := m.watch(watching)
		wasInterrupted := watching.Err() != nil
		if done(); wasInterrupted {
			continue
		}
		if answered {
			retry.Reset()
		}
		pause := retry.NextBackOff()
		m.cfg.Log.Warn("the GPU probe is not responding; restarting it", "reason", unknown.Sentence, "again_in", pause)
		m.unknown(unknown)
		wake.Sleep(ctx, pause)
	}
}

// watch runs one probe until it fails, and says whether it ever answered and why it ended.
func (m *Monitor) watch(ctx context.Context) (bool, *nodev1.GpuUnknown) {
	args := append([]string{"watch", "--attached", "--interval", m.cfg.Interval.String()}, m.cfg.Args...)
	p, err := m.children.start(args...)
	if err != nil {
		return false, unstarted(err)
	}
	stop := context.AfterFunc(ctx, p.interrupt)
	answered, err := m.follow(ctx, p)
	stop()
	return answered, m.ended(p, err)
}

// follow takes in a probe's lines. The first is due within the timeout, each further one within that after the interval.
func (m *Monitor) follow(ctx context.Context, p *child) (bool, error) {
	answered := false
	limit := m.cfg.Timeout
	for {
		line, err := p.next(time.Now().Add(limit))
		if ctx.Err() != nil {
			return answered, ctx.Err()
		}
		if err != nil {
			return answered, err
		}
		event := &nodev1.GpuEvent{}
		if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(line, event); err != nil {
			return answered, fmt.Errorf("its output is invalid: %w", err)
		}
		m.take(event, clustertime.Now())
		answered = true
		limit = m.cfg.Interval + m.cfg.Timeout
	}
}

// ended ends a probe and says what its end means.
func (m *Monitor) ended(p *child, err error) *nodev1.GpuUnknown {
	patience := time.Duration(0)
	if errors.Is(err, io.EOF) || errors.Is(err, context.Canceled) {
		patience = leavePatience
	}
	how := p.end(patience)
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return unknownf(nodev1.GpuUnknownCode_GPU_UNKNOWN_CODE_TIMEOUT, "the GPU probe did not answer within %v and was killed (%s)", m.cfg.Timeout, how)
	case errors.Is(err, io.EOF):
		return unknownf(nodev1.GpuUnknownCode_GPU_UNKNOWN_CODE_BAD_PROBE, "the GPU probe exited unexpectedly (%s)", how)
	}
	return unknownf(nodev1.GpuUnknownCode_GPU_UNKNOWN_CODE_BAD_PROBE, "the GPU probe was killed (%s): %v", how, err)
}

// unstarted says why there is no probe.
func unstarted(err error) *nodev1.GpuUnknown {
	if errors.Is(err, errStuck) {
		return unknownf(nodev1.GpuUnknownCode_GPU_UNKNOWN_CODE_STUCK, "%v", err)
	}
	return unknownf(nodev1.GpuUnknownCode_GPU_UNKNOWN_CODE_NO_PROBE, "%v; install muster-gpu beside the agent", err)
}

func unknownf(code nodev1.GpuUnknownCode, format string, args ...any) *nodev1.GpuUnknown {
	return &nodev1.GpuUnknown{Code: code, Sentence: "unknown: " + fmt.Sprintf(format, args...)}
}

// take takes in one event.
func (m *Monitor) take(e *nodev1.GpuEvent, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.cfg.Only != nil && !restrictEvent(e, m.cfg.Only, m.facts.Inventory) {
		return
	}
	switch what := e.What.(type) {
	case *nodev1.GpuEvent_Inventory:
		for _, device := range what.Inventory.GetDevices() {
			if m.cfg.Type != "" && device.Mig == nil {
				device.Type = m.cfg.Type
			}
		}
		m.takeInventory(what.Inventory, now)
	case *nodev1.GpuEvent_Health:
		if what.Health.Unknown != nil {
			m.setUnknown(what.Health.Unknown, now)
		} else {
			m.facts.Health, m.facts.Unknown = what.Health, nil
			m.takeReadingLosses(what.Health, now)
			m.takeDaemons(what.Health, now)
			m.takeErrorCounts(what.Health, now)
			if m.facts.Inventory != nil {
				m.readAt = now
			}
		}
	case *nodev1.GpuEvent_Xid:
		m.takeXid(what.Xid, fromProbe, now)
	default:
		// A newer probe says what we do not know; it shows at least that it lives.
		m.cfg.Log.Debug("the GPU probe sent an unknown message")
	}
	m.judge(now)
}

func (m *Monitor) takeInventory(fresh *nodev1.GpuInventory, now time.Time) {
	m.facts.PCIGPUs = fresh.PciGpus
	if fresh.Unknown != nil {
		m.setUnknown(fresh.Unknown, now)
		return
	}
	merged := Merge(m.facts.Inventory, fresh)
	if !proto.Equal(merged, m.facts.Inventory) {
		m.facts.Inventory, m.unwritten = merged, true
		m.cfg.Log.Info("the node's GPUs", "devices", len(ByNumber(merged)), "driver", merged.DriverVersion)
		m.notify()
	}
	m.takeInventoryLosses()
	m.readAt = now
}

func (m *Monitor) setUnknown(u *nodev1.GpuUnknown, now time.Time) {
	if isDriverAbsent(u) {
		m.loadFailure = nil // The watching probe has noticed it too, and will report its end.
	} else if isDriverAbsent(m.facts.Unknown) {
		return // Only a reading shows that the driver is back.
	}
	if m.facts.Unknown == nil || m.facts.Unknown.Code != u.Code {
		m.facts.UnknownSince = now
	}
	m.facts.Unknown = u
}

// unknown says that nothing new is known.
func (m *Monitor) unknown(u *nodev1.GpuUnknown) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := clustertime.Now()
	m.setUnknown(u, now)
	m.judge(now)
}

// judge finds out whether findings changed, tells it, and writes what must be remembered.
func (m *Monitor) judge(now time.Time) {
	if !m.hasJudged {
		m.mayReadKernelLog = true
	}
	m.readKernelLog(now)
	findings := m.findings(now)
	if !m.hasJudged || !slices.EqualFunc(findings, m.last, same) {
		m.notify()
	}
	m.last, m.hasJudged = findings, true
	m.writeLocked(now.Add(-writeEvery))
}

// write writes what must be remembered and is not yet.
func (m *Monitor) write() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.writeLocked(clustertime.Now())
}

// writeLocked writes what must be remembered, unless something was written after the given time: then a later event does it.
func (m *Monitor) writeLocked(after time.Time) {
	if !m.unwritten || m.cfg.Memory == "" || m.wroteAt.After(after) {
		return
	}
	m.wroteAt = clustertime.Now()
	memory := &nodev1.GpuMemory{BootId: m.cfg.BootID, Inventory: m.facts.Inventory, InventoryTime: timestamppb.New(m.readAt), Xids: m.facts.Xids}
	memory.Losses, memory.KernelLogNext, memory.ErrorCounters = m.facts.Losses, m.kernelLogNext, m.facts.ErrorCounters
	followsKernel := m.facts.Inventory.GetKernelLog() != "" || len(m.facts.ErrorCounters) > 0
	if followsKernel && !m.facts.Inventory.GetMock() {
		memory.KernelBootId = bootID()
	}
	if err := save(m.cfg.Memory, memory); err != nil {
		m.cfg.Log.Warn("after a restart GPU numbers may change, and recorded errors may be lost", "error", err)
		return
	}
	m.unwritten = false
}

// same reports whether two findings say the same, but for times and wording.
func same(a, b Finding) bool {
	return a.Code == b.Code && a.UUID == b.UUID && a.Severity == b.Severity && a.Verdict == b.Verdict && a.EndsWork == b.EndsWork &&
		slices.Equal(a.Devices, b.Devices)
}

func (m *Monitor) notify() {
	close(m.changed)
	m.changed = make(chan struct{})
}

func key(f Finding) string { return f.Code + " " + f.UUID }

// findings judges the facts, adds what came and went with the load, and says since when.
func (m *Monitor) findings(now time.Time) []Finding {
	facts := m.facts
	if m.loadFailure != nil {
		facts.Unknown, facts.UnknownSince = m.loadFailure, now
	}
	found := Judge(facts, now)
	seen := map[string]bool{}
	for i := range found {
		k := key(found[i])
		seen[k] = true
		if found[i].Code == CodeHot || found[i].Code == CodeSlowed {
			m.slowed[k] = found[i]
		}
	}
	for k, f := range m.slowed {
		switch {
		case !f.Expires.After(now):
			delete(m.slowed, k)
		case !seen[k]:
			seen[k] = true
			found = append(found, f)
		}
	}
	maps.DeleteFunc(m.since, func(k string, _ time.Time) bool { return !seen[k] })
	for i := range found {
		k := key(found[i])
		if _, known := m.since[k]; !known {
			m.since[k] = now
			if !found[i].Since.IsZero() {
				m.since[k] = found[i].Since
			}
		}
		found[i].Since = m.since[k]
	}
	(&judge{findings: found}).sort()
	return found
}

// Inventory returns the devices as they were last known, and how long ago the probe last confirmed them. It is nil if
// none was ever read; then the age is meaningless. It must not be changed.
func (m *Monitor) Inventory() (*nodev1.GpuInventory, time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.facts.Inventory, clustertime.Now().Sub(m.readAt)
}

// Readings returns the last reading of all GPUs, nil if there is none. It must not be changed.
func (m *Monitor) Readings() *nodev1.GpuHealth {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.facts.Health
}

// Health returns what is wrong, worst first. Nothing means that all is well, a reading was taken, and it is not old. Findings that are
// held for a while leave without Changed telling it; ask every minute or so.
func (m *Monitor) Health() []Finding {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := clustertime.Now()
	if m.readKernelLog(now) { // A resume or a repair then also clears what was logged just before it.
		m.judge(now)
	}
	return slices.Clone(m.findings(now))
}

// Changed returns a channel that is closed when inventory or findings change next.
func (m *Monitor) Changed() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changed
}

// Forget drops what is remembered of a GPU: its errors (it was reset, or the operator says that all is well), and if the driver
// no longer lists it the GPU itself, with its number. A GPU that was lost stays so until it has been read completely.
func (m *Monitor) Forget(uuid string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.facts.Xids = slices.DeleteFunc(slices.Clone(m.facts.Xids), func(x *nodev1.GpuRemembered) bool { return x.Xid.Uuid == uuid })
	m.facts.ErrorCounters = clearCounters(m.facts.ErrorCounters, uuid)
	if loss := m.facts.lossOf(uuid); loss != nil {
		loss.MayClear = true
	}
	if inv := m.facts.Inventory; inv != nil {
		left := proto.CloneOf(inv)
		left.Devices = slices.DeleteFunc(left.Devices, func(d *nodev1.GpuDevice) bool {
			return d.Missing && (d.Uuid == uuid || d.Mig.GetParentUuid() == uuid)
		})
		for _, d := range left.Devices {
			if d.Uuid == uuid {
				d.NvlinksBest = d.NvlinksActive
			}
		}
		m.facts.Inventory = left
	}
	m.unwritten = true
	m.notify()
	m.judge(clustertime.Now())
}

// UnreadError says that the processes of some GPUs could not be read.
type UnreadError struct {
	// GPUs are their indexes.
	GPUs []uint32
}

// Error returns a sentence.
func (e *UnreadError) Error() string {
	return fmt.Sprintf("list GPU processes: GPUs %v could not be read", e.GPUs)
}

// Processes asks who uses the GPUs. Errors say why that is not known; they never mean that nobody does. With an
// *UnreadError the list is that of the other GPUs.
func (m *Monitor) Processes(ctx context.Context) ([]*nodev1.GpuProcess, error) {
	answer := &nodev1.GpuProcesses{}
	err := m.ask(ctx, "processes", answer)
	if m.cfg.Only != nil {
		inventory, _ := m.Inventory()
		restrictProcesses(answer, inventory)
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("list GPU processes: %w", err)
	case answer.Unknown != nil:
		return nil, fmt.Errorf("list GPU processes: %s", answer.Unknown.Sentence)
	case len(answer.Unread) > 0:
		return answer.Processes, &UnreadError{GPUs: answer.Unread}
	}
	return answer.Processes, nil
}

// Refresh takes a reading now. If that fails, the last one stands.
func (m *Monitor) Refresh(ctx context.Context) {
	if health := new(nodev1.GpuHealth); m.ask(ctx, "health", health) == nil && health.Unknown == nil {
		m.take(&nodev1.GpuEvent{What: &nodev1.GpuEvent_Health{Health: health}}, clustertime.Now())
	}
}

// probeAnswer is the output of a probe that runs once.
type probeAnswer interface {
	proto.Message
	GetUnknown() *nodev1.GpuUnknown
}

// ask runs a probe for one answer.
func (m *Monitor) ask(ctx context.Context, verb string, answer probeAnswer) error {
	if m.pauses.isPaused() {
		return errors.New("the GPU probe is paused")
	}
	p, err := m.children.start(append([]string{verb, "--attached"}, m.cfg.Args...)...)
	if err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, p.interrupt)
	line, err := p.next(time.Now().Add(m.cfg.Timeout))
	if err == nil {
		err = (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(line, answer)
	}
	stop()
	patience := leavePatience
	if errors.Is(err, os.ErrDeadlineExceeded) {
		patience = 0
	}
	how := p.end(patience)
	switch {
	case err == nil:
		m.takeLoadResult(answer.GetUnknown())
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	}
	return fmt.Errorf("the probe did not respond (%s): %w", how, err)
}
