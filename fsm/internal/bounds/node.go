package bounds

import (
	"fmt"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/shape"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/outage"
)

const (
	// MaxNodes bounds the nodes of a cluster, removed ones included, to ten times the largest planned cluster.
	MaxNodes = 100_000
	// MaxCPUs and MaxGPUs bound the devices of a node: a mask must stay small.
	MaxCPUs = 65_536
	MaxGPUs = 1_024
	// MaxMemoryMB bounds a node's memory so that sums cannot overflow: 2^40 MiB.
	MaxMemoryMB = 1 << 40
	// MaxGres bounds the entries of generic resources of a node or a request, as the protocol says.
	MaxGres = 64
	// MaxGresUnits bounds the units of one entry, and of a name on a node: a mask must stay small.
	MaxGresUnits = 65_536
	// GPUName is the generic resource that accelerators are.
	GPUName = "gpu"
)

// CheckNodeSpec refuses a description of a node that is malformed or too large.
func CheckNodeSpec(s *apiv1.NodeSpec) *apiv1.ErrorDetail {
	bad := func(sentence string, args ...any) *apiv1.ErrorDetail {
		return txn.Refuse("NODE_INVALID", "node "+s.GetName(), sentence, args...)
	}
	switch {
	case len(s.GetOtherAddresses()) > outage.MaxOtherAddresses || slices.ContainsFunc(s.GetOtherAddresses(), isNoIPAddress):
		return bad("node %s may have at most %d other addresses, each an IP address", s.GetName(), outage.MaxOtherAddresses)
	case !IsName(s.GetName()):
		return bad("the node's name %q is not a name: letters, digits, '_', '-' and '.' are allowed", s.GetName())
	case s.Cpus == 0 || s.Cpus > MaxCPUs:
		return bad("node %s has %d CPUs; 1 to %d are possible", s.Name, s.Cpus, MaxCPUs)
	case len(s.Gpus) > MaxGPUs:
		return bad("node %s has %d GPUs; at most %d are possible", s.Name, len(s.Gpus), MaxGPUs)
	case s.MemoryMb > MaxMemoryMB:
		return bad("node %s has %d MiB of memory; at most %d are possible", s.Name, s.MemoryMb, uint64(MaxMemoryMB))
	case proto.Size(s) > 64<<10: // The description is in every record of the node.
		return bad("the description of node %s has %d bytes; at most %d are allowed", s.Name, proto.Size(s), 64<<10)
	}
	if refusal := checkNodeDevices(s); refusal != nil {
		return refusal
	}
	for i, g := range s.Gpus {
		if g.Index != uint32(i) {
			return bad("the GPUs of node %s are not numbered from 0 in order", s.Name)
		}
	}
	return nil
}

// checkNodeDevices checks what an agent says of its accelerators and other devices.
func checkNodeDevices(s *apiv1.NodeSpec) *apiv1.ErrorDetail {
	bad := func(sentence string, args ...any) *apiv1.ErrorDetail {
		return txn.Refuse("NODE_INVALID", "node "+s.Name, "node %s %s", s.Name, fmt.Sprintf(sentence, args...))
	}
	for i, g := range s.Gpus {
		switch {
		case shape.Beyond(g.CpuMask, s.Cpus):
			return bad("says that GPU %d is close to a CPU that it does not have", i)
		case len(g.Nvlinks) > len(s.Gpus):
			return bad("says that GPU %d is linked to %d GPUs; it has %d", i, len(g.Nvlinks), len(s.Gpus))
		}
	}
	if len(s.Gres) > MaxGres {
		return bad("has %d entries of other devices; at most %d are possible", len(s.Gres), MaxGres)
	}
	units := make(map[string]uint64, len(s.Gres))
	for _, g := range s.Gres {
		units[g.Name] += uint64(g.Count)
		switch {
		case !IsName(g.Name) || g.Type != "" && !IsName(g.Type):
			return bad("has devices of the name %q and type %q: letters, digits, '_', '-' and '.' are allowed", g.Name, g.Type)
		case g.Name == GPUName:
			return bad("lists GPUs among other devices; they have an entry each under gpus")
		case units[g.Name] > MaxGresUnits:
			return bad("has %d devices of the name %s; at most %d are possible", units[g.Name], g.Name, MaxGresUnits)
		case len(g.DeviceFiles) != 0 && len(g.DeviceFiles) != int(g.Count):
			return bad("has %d devices of the name %s and %d files for them", g.Count, g.Name, len(g.DeviceFiles))
		}
	}
	return nil
}

// SaturatingAdd adds two amounts that nodes report. The sum stops at the highest value.
func SaturatingAdd(a, b uint64) uint64 {
	if a > ^uint64(0)-b {
		return ^uint64(0)
	}
	return a + b
}

func isNoIPAddress(text string) bool {
	address, err := netip.ParseAddr(text)
	return err != nil || address.Zone() != ""
}
