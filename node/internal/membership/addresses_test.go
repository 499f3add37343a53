package membership

import (
	"fmt"
	"testing"
)

func TestTheNodesOfAControllerHaveDifferentStandbys(t *testing.T) {
	const nodes = 6000
	pairs := map[[2]string]int{}
	for i := range nodes {
		m := &Membership{cfg: Config{Node: fmt.Sprintf("gpu%04d", i)}, addresses: []string{"c1", "c2", "c3"}}
		pairs[[2]string{m.Select(), m.Standby()}]++
		if second := m.Controllers()[1]; second != m.Standby() {
			t.Fatalf("other calls fall back to %s, Syncs to %s", second, m.Standby())
		}
	}
	for pair, count := range pairs {
		if count > nodes/5 {
			t.Errorf("%d of %d nodes turn from %s to %s", count, nodes, pair[0], pair[1])
		}
	}
}
