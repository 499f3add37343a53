package dropped

import (
	"strings"
	"testing"
)

func TestJobsAreNamedInBoundedRanges(t *testing.T) {
	all := Add(nil, "node.down", 0)
	for _, job := range []uint32{9, 4, 6, 5, 9} {
		all = Add(all, "job.started", job)
	}
	many := all
	for job := uint32(100); job < 10_000; job += 100 {
		many = Add(many, "job.started", job)
	}
	if got := Describe(all); got != "5 job.started (jobs 4-6,9), 1 node.down" {
		t.Error(got)
	}
	if got := Describe(many); len(many[0].Jobs) != maxRanges || !strings.HasPrefix(got, "104 job.started (jobs 4-6800,6900,") {
		t.Error(got)
	}
}
