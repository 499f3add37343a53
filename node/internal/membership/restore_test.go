package membership

import (
	"fmt"
	"slices"
	"testing"
)

func TestAnnouncedAddressesAreTriedFirstAndTheOthersStillAfterwards(t *testing.T) {
	for node := range 30 {
		m := load(t, t.TempDir(), "old:1", "old:2", "old:3")
		m.cfg.Node = fmt.Sprint("n", node)
		m.Select()
		m.AddAddresses([]string{"old:3", "new:1", "new:2"})
		var tried []string
		for range 8 {
			m.Rotate() // the first follows the failure of a call from before the announcement
			tried = append(tried, m.Select())
		}
		isNewFirst := slices.Contains(tried[:2], "new:1") && slices.Contains(tried[:2], "new:2")
		if !isNewFirst || tried[2] != "old:3" || !slices.Contains(tried, "old:1") || !slices.Contains(tried, "old:2") {
			t.Errorf("node %d tried %v", node, tried)
		}
	}
}

func TestAnAnnouncementOfTheControllerInUseRedirectsNoNode(t *testing.T) {
	m := load(t, t.TempDir(), "c:1", "c:2", "c:3")
	m.Select()
	before := m.Controllers()
	m.AddAddresses([]string{"c:1", "c:2", "c:3"})
	if len(m.Redirected()) > 0 || !slices.Equal(m.Controllers(), before) {
		t.Errorf("%d redirections, order %v, before %v", len(m.Redirected()), m.Controllers(), before)
	}
}
