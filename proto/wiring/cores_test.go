package wiring

import (
	"math/bits"
	"slices"
	"testing"
)

func TestCPUsArePickedCoreByCore(t *testing.T) {
	for name, c := range map[string]struct {
		cores      Cores
		free, want []uint64
		n          int
	}{
		"first threads first":       {Cores{2, 4}, []uint64{0xff}, []uint64{0x33}, 4},
		"side by side":              {Cores{2, 1}, []uint64{0xfe}, []uint64{0x0c}, 2},
		"socket by socket":          {Cores{2, 2}, []uint64{0xff}, []uint64{0x5f}, 6},
		"the odd one fills a core":  {Cores{2, 4}, []uint64{0xf7}, []uint64{0x91}, 3},
		"one more core is broken":   {Cores{4, 2}, []uint64{0xff}, []uint64{0x15}, 3},
		"only halves are left":      {Cores{2, 4}, []uint64{0x0f}, []uint64{0x03}, 2},
		"threads in another word":   {Cores{2, 64}, []uint64{0xf, 0xe}, []uint64{0x2, 0x2}, 2},
		"the numbering is not told": {Cores{2, 0}, []uint64{0xff}, []uint64{0x0f}, 4},
	} {
		if got := c.cores.Pick(c.free, c.n); !slices.Equal(got, c.want) {
			t.Errorf("%s: %x, want %x", name, got, c.want)
		}
	}
}

func TestAsManyCPUsArePickedAsAskedAndOnlyFreeOnes(t *testing.T) {
	for _, c := range []Cores{{}, {2, 1}, {2, 4}, {4, 2}, {3, 100}} {
		for free := range uint64(256) {
			for n := range 10 {
				if got := c.Pick([]uint64{free}, n)[0]; got&^free != 0 || bits.OnesCount64(got) != min(n, bits.OnesCount64(free)) {
					t.Fatalf("%v: %d of %b are %b", c, n, free, got)
				}
			}
		}
	}
}
