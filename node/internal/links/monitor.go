package links

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"path"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/muster-hpc/muster/node/internal/conditions"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/wake"
)

const (
	// Owner owns the conditions of links.
	Owner = "link"
	// SysfsRoot is where Linux lists the devices.
	SysfsRoot  = "/sys/class/infiniband"
	codeDown   = "LINK_DOWN"
	codeUnused = "LINK_UNUSED"
)

const (
	// The state is read every interval, and the counters every countersEvery-th time: each is a command to the adapter's firmware.
	interval, countersEvery = 5 * time.Second, 6
	// readPatience keeps a hung adapter from delaying a restart for longer.
	readPatience = 10 * time.Second
	// trainingTime is how long a link may take to come up after a boot or a reset.
	trainingTime = 2 * time.Minute
)

// Config is the input of a Monitor.
type Config struct {
	// Root is SysfsRoot or an imitation. Memory is the file that lists the ports that have been active.
	Root, Memory string
	Fabric       Fabric
	// InheritsFabric replaces Fabric with that of the previous Monitor. The lease keeper does not know the agent's options.
	InheritsFabric bool
	Conditions     *conditions.Set
	Log            *slog.Logger
}

// Monitor keeps the conditions of a node's links up to date. Its methods are safe for concurrent use.
type Monitor struct {
	cfg Config
	// requests are run by Run, which alone touches links.
	requests chan func()
	// links are indexed by their ID.
	links  map[string]*link
	stored memory
	// fabricIDs are those of the links that jobs communicate over, as of the last reading.
	fabricIDs atomic.Pointer[[]string]
}

// New reads which ports have been active. It starts nothing.
func New(cfg Config) *Monitor {
	m := &Monitor{cfg: cfg, requests: make(chan func()), links: map[string]*link{}}
	m.stored = readMemory(cfg.Memory)
	m.fabricIDs.Store(new([]string))
	for _, known := range m.stored.Ports {
		m.links[known.ID] = &link{identity: known, wasActive: true, downReadings: 1}
	}
	if cfg.InheritsFabric {
		m.cfg.Fabric = m.stored.Fabric
	}
	return m
}

// Run watches until ctx ends.
func (m *Monitor) Run(ctx context.Context) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for round := 0; ; round++ {
		m.read(clustertime.Now(), round%countersEvery == 0)
		for isDue := false; !isDue; {
			select {
			case <-ctx.Done():
				return
			case request := <-m.requests:
				request()
			case <-ticker.C:
				isDue = true
			}
		}
	}
}

func (m *Monitor) read(now time.Time, readsCounters bool) {
	var present, newlyActive []*link
	for _, p := range listPorts(m.cfg.Root) {
		l := m.findLink(p)
		l.update(p, now, readsCounters || len(l.counters) == 0)
		present = append(present, l)
		if l.trouble == "" && !l.wasActive {
			l.wasActive = true
			newlyActive = append(newlyActive, l)
		}
	}
	used, _ := m.cfg.Fabric.choose(m.listLinks())
	for _, l := range m.listLinks() {
		if slices.Contains(present, l) {
			continue
		}
		switch successor := slices.IndexFunc(newlyActive, l.isReplacedBy); {
		case !slices.Contains(used, l):
			delete(m.links, l.ID)
		case successor >= 0:
			delete(m.links, l.ID)
			newlyActive = slices.Delete(newlyActive, successor, successor+1)
		default:
			l.markMissing()
		}
	}
	m.remember()
	used, unused := m.cfg.Fabric.choose(m.listLinks())
	var ids []string
	for _, l := range used {
		ids = append(ids, l.ID)
	}
	m.fabricIDs.Store(&ids)
	m.cfg.Conditions.Replace(Owner, judge(m.cfg.Fabric, used, unused, now))
}

// findLink returns the link of a port, which it adds if necessary.
func (m *Monitor) findLink(p port) *link {
	// A link without a known address is stored under its name.
	l := cmp.Or(m.links[p.id], m.links[p.name], &link{downReadings: 1})
	delete(m.links, p.name)
	l.ID, m.links[p.id] = p.id, l
	if l.counters == nil {
		l.Model = model{Board: readWord(p.deviceDir, "board_id"), LinkLayer: readWord(p.dir, "link_layer")}
		l.managesSwitch, l.counters = p.managesSwitch(), map[string]*counter{}
	}
	return l
}

// isReplacedBy reports whether a new port takes the place of a missing one. Addresses change when a card moves to another slot,
// or a virtual machine to another host.
func (l *link) isReplacedBy(other *link) bool {
	return l.Model.LinkLayer == other.Model.LinkLayer && (l.Model.Board == other.Model.Board || l.Name == other.Name)
}

func (l *link) markMissing() {
	l.trouble = "missing"
	if l.ID != l.Name { // Another device may have its name by now.
		l.trouble += " from " + path.Dir(l.ID)
	}
	l.downReadings++
}

func (m *Monitor) listLinks() []*link {
	return slices.SortedFunc(maps.Values(m.links), func(a, b *link) int { return cmp.Compare(a.ID, b.ID) })
}

func (m *Monitor) remember() {
	current := memory{Fabric: m.cfg.Fabric}
	for _, l := range m.listLinks() {
		if l.wasActive && !l.managesSwitch {
			current.Ports = append(current.Ports, l.identity)
		}
	}
	if reflect.DeepEqual(current, m.stored) {
		return
	}
	m.stored = current
	if err := current.write(m.cfg.Memory); err != nil {
		m.cfg.Log.Warn("cannot record the active network ports; one that is down after a reboot will go unnoticed", "err", err)
	}
}

// ask has Run call f, and waits for that for at most readPatience.
func (m *Monitor) ask(ctx context.Context, f func(now time.Time)) {
	ctx, cancel := context.WithTimeout(ctx, readPatience)
	defer cancel()
	done := make(chan struct{})
	select {
	case m.requests <- func() { f(clustertime.Now()); close(done) }:
	case <-ctx.Done():
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// ReadAfterFailure returns when the conditions show the links that are down now, or were just before.
func (m *Monitor) ReadAfterFailure(ctx context.Context) {
	m.ask(ctx, m.blameFlaps)
}

func (m *Monitor) blameFlaps(now time.Time) {
	m.read(now, true)
	for _, l := range m.links {
		if len(l.flaps) > 0 && now.Sub(l.flaps[len(l.flaps)-1]) < blameWithin {
			l.blamedUntil = now.Add(blameFor)
		}
	}
	m.read(now, false)
}

// ReadAfterRepair waits a while for links that are down, and forgets flaps and errors: the repair itself may have caused them.
// With acceptsDown it forgets the ports that stay down, too.
func (m *Monitor) ReadAfterRepair(ctx context.Context, acceptsDown bool) {
	for began := time.Now(); ; {
		m.ask(ctx, func(now time.Time) {
			for _, l := range m.links {
				isRetired := acceptsDown && l.trouble != ""
				*l = link{identity: l.identity, wasActive: l.wasActive && !isRetired, keepAlive: l.keepAlive, downReadings: 1}
			}
			m.read(now, true)
		})
		if !m.cfg.Conditions.HasFailure(Owner) || time.Since(began) >= trainingTime || !wake.Sleep(ctx, interval) {
			return
		}
	}
}
