package links

import (
	"context"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/node/internal/conditions"
	"github.com/muster-hpc/muster/ops/atomicfile"
	"github.com/muster-hpc/muster/ops/clustertime"
	"github.com/muster-hpc/muster/ops/wake"
)

const (
	// Owner owns the conditions of links.
	Owner = "link"
	// SysfsRoot is where Linux lists the devices.
	SysfsRoot = "/sys/class/infiniband"
	codeDown  = "LINK_DOWN"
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
	Conditions   *conditions.Set
	Log          *slog.Logger
}

// Monitor keeps the conditions of a node's links up to date. Its methods are safe for concurrent use.
type Monitor struct {
	cfg Config
	// requests are run by Run, which alone touches links.
	requests chan func()
	links    map[string]*link
}

// New reads which ports have been active. It starts nothing.
func New(cfg Config) *Monitor {
	m := &Monitor{cfg: cfg, requests: make(chan func()), links: map[string]*link{}}
	remembered, _ := os.ReadFile(cfg.Memory) // It is missing until a port is active.
	for _, name := range strings.Fields(string(remembered)) {
		m.links[name] = &link{downReadings: 1}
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
	known, missing := len(m.links), maps.Clone(m.links)
	for _, p := range listPorts(m.cfg.Root) {
		delete(missing, p.name)
		l := m.links[p.name]
		if l == nil && p.state(readWord(p.dir, "link_layer")) != "" {
			continue
		}
		if l == nil || l.counters == nil {
			linkLayer := readWord(p.dir, "link_layer")
			l = &link{model: readWord(p.deviceDir, "board_id") + " " + linkLayer, linkLayer: linkLayer, counters: map[string]*counter{}, downReadings: 1}
			m.links[p.name] = l
		}
		l.update(p, now, readsCounters || len(l.counters) == 0)
	}
	for _, l := range missing {
		l.trouble = "missing"
		l.downReadings++
	}
	if len(m.links) != known {
		m.remember()
	}
	m.cfg.Conditions.Replace(Owner, judge(m.links, now))
}

func (m *Monitor) remember() {
	text := strings.Join(slices.Sorted(maps.Keys(m.links)), "\n") + "\n"
	if err := atomicfile.Write(m.cfg.Memory, []byte(text), 0o600); err != nil {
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
	m.ask(ctx, func(now time.Time) {
		m.read(now, true)
		for _, l := range m.links {
			if len(l.flaps) > 0 && now.Sub(l.flaps[len(l.flaps)-1]) < blameWithin {
				l.blamedUntil = now.Add(blameFor)
			}
		}
		m.read(now, false)
	})
}

// ReadAfterRepair waits a while for links that are down, and forgets flaps and errors: the repair itself may have caused them.
// With acceptsDown it forgets the ports that stay down, too.
func (m *Monitor) ReadAfterRepair(ctx context.Context, acceptsDown bool) {
	for began := time.Now(); ; {
		m.ask(ctx, func(now time.Time) {
			for name, l := range m.links {
				if m.links[name] = (&link{downReadings: 1}); acceptsDown && l.trouble != "" {
					delete(m.links, name)
					m.remember()
				}
			}
			m.read(now, true)
		})
		if !m.cfg.Conditions.HasFailure(Owner) || time.Since(began) >= trainingTime || !wake.Sleep(ctx, interval) {
			return
		}
	}
}
