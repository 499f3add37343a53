package fsm

import (
	"testing"
	"time"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestAShortenedLeaseCountsUntilItHasRunOutOnceTheLevelIsRaised(t *testing.T) {
	r := newRig(t)
	r.bootAt(level.FormerLeases - 1)
	r.join("n1", 8, 4)
	expectAfterShortening := func(want time.Duration) {
		t.Helper()
		r.changeSettings(func(s *apiv1.Settings) { s.LeaseMs = 40_000 })
		r.changeSettings(func(s *apiv1.Settings) { s.LeaseMs = 10_000 })
		r.restore()
		if granted, longest := Leases(r.check()); granted != 10*time.Second || longest != want {
			t.Errorf("at level %d the lease is %v, and the longest %v", r.m.s.Level(), granted, longest)
		}
	}
	expectAfterShortening(10 * time.Second)
	r.must(member, &logv1.AnnounceMember{Member: &apiv1.Member{Id: "c1", SupportedLevel: level.FormerLeases}})
	r.must(root, &logv1.RaiseLevel{Level: level.FormerLeases})
	expectAfterShortening(40 * time.Second)

	r.ms += 57_000
	r.join("n2", 8, 4)
	if _, longest := Leases(r.check()); longest != 10*time.Second {
		t.Errorf("after the former lease the longest is %v", longest)
	}
}
