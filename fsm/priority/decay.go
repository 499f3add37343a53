package priority

import (
	"cmp"
	"math/bits"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/tally"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// halfLifeS and ageMaxS are the defaults of the settings, a week.
	halfLifeS, ageMaxS = 604_800, 604_800
	// steps is how often in a half-life use is decayed at most: what rounding down takes off, a few thousandths each time, comes to seconds in
	// that time, however often use is added.
	steps = 2048
	// gpuPrice and cpuPrice are what a second costs by default, in thousandths: a GPU, or where a job has none, a CPU. Machines with GPUs have about 20
	// CPUs for each.
	gpuPrice, cpuPrice = 1000, 50
)

// HalfLife returns in how many seconds past use counts half.
func HalfLife(s *apiv1.Settings) uint64 {
	if h := s.GetPriority().GetHalfLifeS(); h != 0 {
		return uint64(h)
	}
	return halfLifeS
}

// powers has 2^(-1/2), 2^(-1/4), … in units of 2^-64: successive square roots of 1/2.
var powers = func() (p [32]uint64) {
	half := uint64(1) << 63
	for i := range p {
		half = root(half)
		p[i] = half
	}
	return p
}()

// root returns the square root of x·2^-64 in the same units, rounded down: the largest r with r² ≤ x·2^64.
func root(x uint64) uint64 {
	r := uint64(0)
	for bit := uint64(1) << 63; bit > 0; bit >>= 1 {
		if high, low := bits.Mul64(r|bit, r|bit); high < x || high == x && low == 0 {
			r |= bit
		}
	}
	return r
}

// Decayed returns what is left of use after some seconds.
func Decayed(use, seconds, halfLife uint64) uint64 {
	if seconds/halfLife >= 64 {
		return 0
	}
	use >>= seconds / halfLife
	fraction := (seconds % halfLife) << 32 / halfLife // of a half-life, in units of 2^-32
	for i, p := range powers {
		if fraction&(1<<(31-i)) != 0 {
			use, _ = bits.Mul64(use, p)
		}
	}
	return use
}

// At returns the billed use of a record as it counts at a time, in seconds since 1970.
func At(u *apiv1.Usage, seconds int64, halfLife uint64) uint64 {
	if seconds <= u.GetTime().GetSeconds() {
		return u.GetBilled()
	}
	return Decayed(u.GetBilled(), uint64(seconds-u.GetTime().GetSeconds()), halfLife)
}

// Grid returns the last time at or before another to which use is decayed when some is added.
func Grid(seconds int64, halfLife uint64) *timestamppb.Timestamp {
	step := int64(max(1, halfLife/steps))
	return &timestamppb.Timestamp{Seconds: seconds - seconds%step}
}

// Price returns what a second costs, in thousandths, of CPUs, GPUs and MiB of memory, at the cluster's prices.
func Price(s *apiv1.Settings, cpus, gpus, memoryMB uint64) uint64 {
	return PriceIn(s, nil, tally.Use{CPUs: cpus, GPUs: gpus, MemoryMB: memoryMB})
}

// SitePrices returns the prices that a site has set for a partition, which may be nil. Without any it returns nil.
func SitePrices(s *apiv1.Settings, p *apiv1.Partition) *apiv1.Billing {
	return cmp.Or(p.GetBilling(), s.GetPriority().GetBilling())
}

// PriceIn returns what a second of a use costs in a partition, in thousandths.
func PriceIn(s *apiv1.Settings, p *apiv1.Partition, use tally.Use) uint64 {
	b := SitePrices(s, p)
	switch {
	case b == nil && use.GPUs > 0:
		return gpuPrice * use.GPUs
	case b == nil:
		return cpuPrice * use.CPUs
	}
	cpus, gpus, nodes := uint64(b.Cpu)*use.CPUs, uint64(b.Gpu)*use.GPUs, uint64(b.Node)*use.Nodes
	memory := uint64(b.MemoryGb) * use.MemoryMB / 1024
	if s.GetPriority().GetBillLargest() {
		return max(cpus, gpus, nodes, memory)
	}
	return cpus + gpus + nodes + memory
}
