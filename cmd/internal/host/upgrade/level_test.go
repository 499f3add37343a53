package upgrade

import "testing"

func TestFinalizingIsRefusedIfOnlyTheCommandKnowsAHigherLevel(t *testing.T) {
	for _, c := range []struct {
		level, supported uint32
		isRefused        bool
	}{{7, 7, true}, {6, 7, false}, {7, 8, false}, {8, 8, false}} {
		cluster := oldCluster(1, 0)
		cluster.Level, cluster.Controllers[0].SupportedLevel = c.level, c.supported
		if err := cluster.CheckLevelLeft(8); (err != nil) != c.isRefused {
			t.Errorf("at level %d of %d: %v", c.level, c.supported, err)
		}
	}
}
