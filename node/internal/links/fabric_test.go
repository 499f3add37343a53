package links

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func (m *machine) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

// plug adds an active adapter.
func (m *machine) plug(name, address, board, linkLayer string, rate int) {
	m.set(name, "board_id", board)
	m.set(name, "ports/1/link_layer", linkLayer)
	m.set(name, "ports/1/rate", fmt.Sprint(rate, " Gb/sec (4X)"))
	m.set(name, "ports/1/state", "4: ACTIVE")
	m.must(os.MkdirAll(filepath.Join(m.cfg.Root, "../pci", address), 0o755))
	m.must(os.Symlink("../../pci/"+address, filepath.Join(m.cfg.Root, name, "device")))
}

func (m *machine) unplug(name string) { m.must(os.RemoveAll(filepath.Join(m.cfg.Root, name))) }

func (m *machine) rename(from, to string) {
	m.must(os.Rename(filepath.Join(m.cfg.Root, from), filepath.Join(m.cfg.Root, to)))
}

// wantSteady is want for as many readings as it takes to report a port that is down.
func (m *machine) wantSteady(want string) {
	m.t.Helper()
	m.want(want)
	m.want(want)
}

func TestAPortIsRecognisedUnderAnotherNameOrAddress(t *testing.T) {
	m := newMachine(t)
	m.rename("mlx5_2", "mlx5_ib2")
	m.wantSteady("")
	m.rename("mlx5_8", "mlx5_2") // The unused port gets the name of a used one.
	m.rename("mlx5_ib2", "mlx5_8")
	m.boot()
	m.wantSteady("")
	m.unplug("mlx5_4")
	m.plug("ibp200s0", "0000:c8:00.0", "MT_1", "InfiniBand", 400)
	m.boot()
	m.wantSteady("")
	m.set("ibp200s0", "ports/1/state", "1: DOWN")
	m.set("ibp200s0", "ports/1/phys_state", "2: Polling")
	m.rename("ibp200s0", "mlx5_ib4")
	m.boot()
	m.want("FAILED LINK_DOWN: port mlx5_ib4/1 is down (polling)")
}

func TestAPortThatInheritsANameDoesNotHideALostAdapter(t *testing.T) {
	m := newMachine(t)
	m.unplug("mlx5_6")
	m.rename("mlx5_7", "mlx5_6")
	m.plug("mlx5_7", "0000:c8:00.0", "MT_1", "Ethernet", 100)
	for range 2 {
		m.boot()
		m.wantSteady("FAILED LINK_DOWN: port mlx5_6/1 is missing from 0000:06:00.0")
	}
}

func TestTheListOfNamesIsSharedWithRelease0_10(t *testing.T) {
	m := newMachine(t)
	const names = "mlx5_0/1\nmlx5_1/1\nmlx5_2/1\nmlx5_3/1\nmlx5_4/1\nmlx5_5/1\nmlx5_6/1\nmlx5_7/1"
	if got := readWord(m.cfg.Memory); got != names {
		t.Fatalf("the old agent would read %q", got)
	}
	// Under the old agent one port was retired, and two others were active for a while.
	m.unplug("mlx5_7")
	m.must(os.WriteFile(m.cfg.Memory, []byte(strings.Replace(names, "mlx5_7/1", "mlx5_8/1\nmlx5_9/1\n", 1)), 0o600))
	for range 2 {
		m.boot()
		m.want("FAILED LINK_DOWN: port mlx5_8/1 is down (disabled); port mlx5_9/1 is missing")
		m.must(os.Remove(m.cfg.Memory + detailsSuffix))
	}
}

func TestOnlyPortsOfTheFabricAreBlamed(t *testing.T) {
	for name, c := range map[string]struct {
		// others is the link layer of four ports of 400 Gb/s. The next fields describe the port that fails.
		others, device, board, linkLayer string
		rate                             int
		vpd, patterns                    string
		isBlamed                         bool
	}{
		"Ethernet beside InfiniBand": {"InfiniBand", "mlx5_an0", "MT_1", "Ethernet", 400, "", "", false},
		"Ethernet alone":             {"", "mlx5_an0", "MT_2", "Ethernet", 100, "", "", false},
		"slower card beside RoCE":    {"Ethernet", "mlx5_9", "MT_2", "Ethernet", 100, "", "", false},
		"bond beside RoCE":           {"Ethernet", "mlx5_bond_0", "MT_1", "Ethernet", 200, "", "", false},
		"NVSwitch management":        {"InfiniBand", "mlx5_9", "MT_2", "InfiniBand", 100, "\x90VA MLX:SMDL=SW_MNG:", "", false},
		"excluded storage":           {"InfiniBand", "mlx5_9", "MT_1", "InfiniBand", 200, "", "^mlx5_9/1", false},
		"not listed":                 {"InfiniBand", "mlx5_10", "MT_1", "InfiniBand", 200, "", "mlx5_[0-3]", false},
		"listed by address":          {"", "mlx5_9", "MT_2", "Ethernet", 100, "", "0000:c8:*", true},
		"RoCE":                       {"Ethernet", "mlx5_9", "MT_1", "Ethernet", 400, "", "^mlx5_0", true},
		"RoCE on another card":       {"Ethernet", "mlx5_9", "MT_2", "Ethernet", 400, "", "", true},
		"InfiniBand alone":           {"", "mlx5_9", "MT_2", "InfiniBand", 100, "", "", true},
	} {
		t.Run(name, func(t *testing.T) {
			m := newEmptyMachine(t)
			for i := 0; i < 4 && c.others != ""; i++ {
				m.plug(fmt.Sprint("mlx5_", i), fmt.Sprintf("0000:0%d:00.0", i), "MT_1", c.others, 400)
			}
			m.plug(c.device, "0000:c8:00.0", c.board, c.linkLayer, c.rate)
			m.set(c.device, "device/vpd", c.vpd)
			m.set(c.device, "ports/1/counters/link_downed", "0")
			m.cfg.Fabric.Ports = strings.Fields(c.patterns)
			m.boot()
			m.want("")
			var flapped, missing string
			if c.isBlamed {
				flapped = "FAILED LINK_FLAPPING: port mlx5_9/1 went down shortly before a job failed"
				missing = "FAILED LINK_DOWN: port mlx5_9/1 is missing from 0000:c8:00.0"
			}
			m.set(c.device, "ports/1/counters/link_downed", "1")
			m.m.blameFlaps(m.now)
			m.want(flapped)
			m.unplug(c.device)
			m.cfg.Fabric, m.cfg.InheritsFabric = Fabric{}, true
			m.boot()
			m.wantSteady(missing)
		})
	}
}

func TestPortsThatAreDeadAtTheFirstStartFailANodeThatExpectsThem(t *testing.T) {
	m := newMachine(t)
	m.must(os.Remove(m.cfg.Memory))
	m.write(3, "state", "1: DOWN")
	m.write(3, "phys_state", "2: Polling")
	m.boot()
	const hint = "INFO LINK_UNUSED: port mlx5_3/1 is down (polling), unlike most of its model"
	m.wantSteady(hint)

	m.plug("storage", "0000:c8:00.0", "MT_1", "InfiniBand", 200)
	m.cfg.Fabric = Fabric{MinPorts: 8, MinRate: 400}
	m.boot()
	m.want("FAILED LINK_DOWN: 7 of 8 expected ports are active at 400 Gb/s\n" + hint)
	m.write(3, "state", "4: ACTIVE")
	m.write(8, "phys_state", "2: Polling")
	m.wantSteady("")
	m.write(3, "state", "1: DOWN")
	m.want("") // One reading is not enough.

	m.cfg.Fabric = Fabric{Ports: []string{"mxl5_*"}}
	m.boot()
	m.want("INFO LINK_UNUSED: no active port matches mxl5_*")
}

func TestAFullCounterIsReportedUntilItIsReset(t *testing.T) {
	m := newMachine(t)
	m.write(1, "counters/link_downed", "255")
	m.write(1, "counters/symbol_error", "65535")
	m.write(2, "counters/symbol_error", "255")
	m.boot()
	m.want("DEGRADED LINK_COUNTER_FULL: port mlx5_1/1 can count no further link_downed, symbol_error")
	m.write(1, "counters/link_downed", "0")
	m.write(1, "counters/symbol_error", "0")
	m.want("")
}

func TestAnEFAFailsOnlyWhenRegularKeepAlivesStop(t *testing.T) {
	m := newEmptyMachine(t)
	for i, name := range []string{"regular", "rare", "never"} {
		m.plug(name, fmt.Sprintf("0000:0%d:00.0", i), "", "Unknown", 100)
		m.set(name, "hw_counters/keep_alive_rcvd", "0")
	}
	m.boot()
	for i := range 60 {
		m.set("regular", "hw_counters/keep_alive_rcvd", fmt.Sprint(5*i))
		m.set("rare", "hw_counters/keep_alive_rcvd", fmt.Sprint((i+19)/20))
		m.want("")
	}
	m.now = m.now.Add(time.Hour) // The machine was paused.
	for range silenceLimit / interval {
		m.want("")
	}
	m.want("FAILED LINK_DOWN: port regular/1 is silent (no keep-alive events)")
	m.set("regular", "hw_counters/keep_alive_rcvd", "1000")
	m.want("DEGRADED LINK_FLAPPED: port regular/1 went down and came back")
}
