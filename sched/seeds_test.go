package sched

import (
	"flag"
	"math/rand/v2"
	"os"
)

var stream = flag.Uint64("stream", 7, "another number gives all tests other random worlds")

// seeded returns the random source of one seed in the stream chosen by -stream.
func seeded(seed int) *rand.Rand { return seededIn(*stream, seed) }

func seededIn(stream uint64, seed int) *rand.Rand { return rand.New(rand.NewPCG(uint64(seed), stream)) }

func inCampaign() bool { return os.Getenv("MUSTER_CAMPAIGN") == "1" }

// seedCount returns how many seeds a test runs: quick by default, ten times as many in a campaign.
func seedCount(quick int) int {
	if inCampaign() {
		return 10 * quick
	}
	return quick
}

// streams returns the streams that the comparison with the slow search runs on.
func streams() []uint64 {
	if inCampaign() {
		return []uint64{*stream, 1, 2, 3, 4, 5, 6, 104}
	}
	return []uint64{*stream}
}
