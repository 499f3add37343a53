package links

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/node/internal/conditions"
)

// machine has an imitation of sysfs with eight active ports, and a ninth that is unused.
type machine struct {
	t   testing.TB
	cfg Config
	m   *Monitor
	now time.Time
}

func newEmptyMachine(t testing.TB) *machine {
	log, dir := slog.New(slog.DiscardHandler), t.TempDir()
	return &machine{t: t, now: time.Now(), cfg: Config{Root: filepath.Join(dir, "sys"), Memory: filepath.Join(dir, "links"), Log: log}}
}

func newMachine(t testing.TB) *machine {
	m := newEmptyMachine(t)
	for device := range 9 {
		m.plug(fmt.Sprint("mlx5_", device), fmt.Sprintf("0000:0%d:00.0", device), "MT_1", "InfiniBand", 400)
		for name, word := range map[string]string{
			"phys_state":           "5: LinkUp",
			"counters/link_downed": "7", "counters/symbol_error": "65000", "counters/port_rcv_errors": "N/A (no PMA)", "counters/link_error_recovery": "0",
			"counters/local_link_integrity_errors": "0", "counters/excessive_buffer_overrun_errors": "0",
		} {
			m.write(device, name, word)
		}
	}
	m.write(8, "state", "1: DOWN")
	m.write(8, "phys_state", "3: Disabled")
	m.boot()
	m.want("")
	return m
}

func (m *machine) boot() {
	m.cfg.Conditions = conditions.NewSet(func() {}, m.cfg.Log)
	m.m = New(m.cfg)
}

func (m *machine) write(device int, name, word string) {
	m.set(fmt.Sprint("mlx5_", device), "ports/1/"+name, word)
}

func (m *machine) set(device, name, word string) {
	path := filepath.Join(m.cfg.Root, device, name)
	m.must(os.MkdirAll(filepath.Dir(path), 0o755))
	m.must(os.WriteFile(path, []byte(word+"\n"), 0o644))
}

func (m *machine) found() string {
	var found []string
	list, _ := m.cfg.Conditions.Of(Owner)
	for _, c := range list {
		found = append(found, fmt.Sprintf("%s %s: %s", strings.TrimPrefix(c.Severity.String(), "CONDITION_SEVERITY_"), c.Code, c.Reason))
	}
	return strings.Join(found, "\n")
}

// want takes a reading, and compares the conditions.
func (m *machine) want(want string) {
	m.t.Helper()
	m.now = m.now.Add(interval)
	if m.m.read(m.now, true); m.found() != want {
		m.t.Fatalf("want %q, found %q", want, m.found())
	}
}

func TestAPortThatWasUpFailsTheNodeAlsoAfterAReboot(t *testing.T) {
	m := newMachine(t)
	m.write(3, "state", "1: DOWN")
	m.write(3, "phys_state", "2: Polling")
	m.want("")
	const down = "FAILED LINK_DOWN: port mlx5_3/1 is down (polling)"
	m.want(down)
	m.boot()
	m.want(down)
	m.write(3, "state", "4: ACTIVE")
	m.want("")
	m.unplug("mlx5_3")
	m.want("")
	m.want("FAILED LINK_DOWN: port mlx5_3/1 is missing from 0000:03:00.0")
}

func TestFlapsDegradeAndThenFailForAnHour(t *testing.T) {
	m := newMachine(t)
	m.write(0, "counters/link_downed", "8")
	m.want("DEGRADED LINK_FLAPPED: port mlx5_0/1 went down and came back")
	m.write(0, "counters/link_downed", "10")
	m.want("FAILED LINK_FLAPPING: port mlx5_0/1 keeps going down")
	m.now = m.now.Add(window)
	m.want("")
}

func TestASlowPortIsComparedOnlyWithItsOwnModel(t *testing.T) {
	m := newMachine(t)
	m.write(8, "../../board_id", "MT_STORAGE")
	m.write(8, "rate", "200 Gb/sec (4X HDR)")
	m.write(8, "state", "4: ACTIVE")
	m.boot()
	m.want("")
	m.write(2, "rate", "100 Gb/sec (1X NDR)")
	m.want("DEGRADED LINK_SLOW: port mlx5_2/1 runs at 100 Gb/s, and its peers at 400")
}

func TestOnlyRisingErrorsCount(t *testing.T) {
	m := newMachine(t)
	m.write(1, "counters/symbol_error", "65100")
	m.want("")
	m.write(1, "counters/symbol_error", "65120")
	m.want("DEGRADED LINK_ERRORS: port mlx5_1/1 has rising symbol_error")
	m.write(1, "counters/symbol_error", "0")
	m.write(1, "counters/port_rcv_errors", "9999") // It was unreadable at first.
	m.want("")
}

func TestAFlapExplainsTheNextFailureAndAPersonCanRetireAPort(t *testing.T) {
	m := newMachine(t)
	done := make(chan struct{})
	t.Cleanup(func() { <-done })
	go func() { m.m.Run(t.Context()); close(done) }()
	m.write(0, "counters/link_downed", "8")
	m.write(5, "state", "2: INIT")
	m.m.ReadAfterFailure(t.Context())
	if want := "FAILED LINK_FLAPPING: port mlx5_0/1 went down shortly before a job failed\nFAILED LINK_DOWN: port mlx5_5/1 is init (linkup)"; m.found() != want {
		t.Errorf("after a failure: %q", m.found())
	}
	if m.m.ReadAfterRepair(t.Context(), true); m.found() != "INFO LINK_UNUSED: port mlx5_5/1 is init (linkup), unlike most of its model" {
		t.Errorf("after the repair: %q", m.found())
	}
}

// BenchmarkEightPorts gives the share of a core that watching takes, without the time that a real adapter's firmware needs.
func BenchmarkEightPorts(b *testing.B) {
	m, round := newMachine(b), 0
	for b.Loop() {
		m.m.read(m.now, round%countersEvery == 0)
		round++
	}
	b.ReportMetric(100*b.Elapsed().Seconds()/float64(round)/interval.Seconds(), "%core")
}
