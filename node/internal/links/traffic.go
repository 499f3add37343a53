package links

import (
	"path/filepath"
	"slices"
	"strconv"
)

// trafficCounters are the files that count a port's data, with the bytes per unit. An Elastic Fabric Adapter has only
// the hw_counters.
var trafficCounters = map[string]uint64{
	"counters/port_xmit_data": 4,
	"counters/port_rcv_data":  4,
	"hw_counters/tx_bytes":    1,
	"hw_counters/rx_bytes":    1,
}

// Traffic reads how much data the fabric's ports have carried. It is not safe for concurrent use.
type Traffic struct {
	monitor      *Monitor
	isUnreadable map[string]bool
}

// WatchTraffic returns a Traffic that leaves out the ports for storage and logins. If the Monitor takes no port for the
// fabric's, all count.
func (m *Monitor) WatchTraffic() *Traffic {
	return &Traffic{monitor: m, isUnreadable: map[string]bool{}}
}

// Read returns the bytes of each counter, by its path. They are not added up, because each may be reset on its own.
func (t *Traffic) Read() map[string]uint64 {
	bytes, fabric := map[string]uint64{}, *t.monitor.fabricIDs.Load()
	for _, p := range listPorts(t.monitor.cfg.Root) {
		if len(fabric) > 0 && !slices.Contains(fabric, p.id) {
			continue
		}
		for name, unit := range trafficCounters {
			path := filepath.Join(p.dir, name)
			if t.isUnreadable[path] {
				continue
			}
			count, err := strconv.ParseUint(readWord(path), 10, 64)
			if err != nil {
				t.isUnreadable[path] = true
				continue
			}
			bytes[path] = count * unit
		}
	}
	return bytes
}
