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
		numbers, _ := os.ReadDir(filepath.Join(dir, "ports")) // A device that is going away then counts as missing.
		for _, number := range numbers {
			*list = append(*list, port{device.Name() + "/" + number.Name(), filepath.Join(dir, "ports", number.Name()), dir})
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
func (p port) state(linkLayer string) string {
	_, state, _ := strings.Cut(readWord(p.dir, "state"), ": ")
	if state != "ACTIVE" && state != "ACTIVE_DEFER" {
		_, physical, _ := strings.Cut(readWord(p.dir, "phys_state"), ": ")
		return strings.ToLower(strings.TrimSpace(state + " (" + physical + ")"))
	}
	if linkLayer != "Unknown" {
		return ""
	}
	// An Elastic Fabric Adapter always says that it is active.
	interfaces, _ := filepath.Glob(filepath.Join(p.deviceDir, "device/net/*/operstate"))
	if slices.ContainsFunc(interfaces, func(path string) bool { return readWord(path) == "down" }) {
		return "down"
	}
	return ""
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
