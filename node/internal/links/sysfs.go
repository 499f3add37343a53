package links

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// port is a port in sysfs. See Documentation/ABI/stable/sysfs-class-infiniband in Linux.
type port struct {
	// name is "DEVICE/NUMBER".
	name, dir, deviceDir string
	// id is "PCI ADDRESS/NUMBER", or the name if the device has no address of its own.
	id string
}

// listPorts leaves out virtual functions, which come and go with containers, unless the machine has nothing else.
func listPorts(root string) []port {
	var physical, virtual []port
	devices, _ := os.ReadDir(root) // Most machines have none.
	for _, device := range devices {
		dir, list := filepath.Join(root, device.Name()), &physical
		if _, err := os.Lstat(filepath.Join(dir, "device/physfn")); err == nil {
			list = &virtual
		}
		function, _ := os.Readlink(filepath.Join(dir, "device")) // A software device has none.
		numbers, _ := os.ReadDir(filepath.Join(dir, "ports"))    // A device that is going away then counts as missing.
		for _, number := range numbers {
			p := port{name: device.Name() + "/" + number.Name(), dir: filepath.Join(dir, "ports", number.Name()), deviceDir: dir}
			p.id = filepath.Base(function) + "/" + number.Name()
			if function == "" || slices.ContainsFunc(*list, func(other port) bool { return other.id == p.id }) {
				p.id = p.name
			}
			*list = append(*list, p)
		}
	}
	if len(physical) > 0 {
		return physical
	}
	return virtual
}

func readWord(path ...string) string {
	text, _ := os.ReadFile(filepath.Join(path...)) // Unreadable is the same as empty.
	return strings.TrimSpace(string(text))
}

// state returns "" for an active port, and otherwise what it is instead.
func (p port) state() string {
	_, state, _ := strings.Cut(readWord(p.dir, "state"), ": ")
	if state != "ACTIVE" && state != "ACTIVE_DEFER" {
		_, physical, _ := strings.Cut(readWord(p.dir, "phys_state"), ": ")
		return strings.ToLower(strings.TrimSpace(state + " (" + physical + ")"))
	}
	return ""
}

// managesSwitch reports whether the port only configures the NVSwitches of its own machine, as on an HGX B200. Reading the vital
// product data is slow, and needs root.
func (p port) managesSwitch() bool {
	return strings.Contains(readWord(p.deviceDir, "device/vpd"), "SW_MNG")
}

// rate is in Gb/s; 0 if unknown.
func (p port) rate() float64 {
	number, _, _ := strings.Cut(readWord(p.dir, "rate"), " ")
	rate, _ := strconv.ParseFloat(number, 64)
	return rate
}

func (p port) counter(name string) (uint64, error) {
	return strconv.ParseUint(readWord(p.dir, "counters", name), 10, 64)
}
