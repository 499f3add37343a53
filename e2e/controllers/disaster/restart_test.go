package disaster

import (
	"fmt"
	"strings"
	"testing"
)

// After a restart a controller's state is its snapshot until a leader commits. The snapshot of a recovery has the old names revoked.
func TestControllersThatJoinedUnderOldNamesAreAcceptedAfterARestartOfAll(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3, 0)
	c1, c2, c3 := s.Host("c1"), s.Host("c2"), s.Host("c3")
	c2.Wipe()
	c3.Wipe()
	s.Eventually("c1 has recovered", func() bool { return c1.Run("muster cluster recover --yes").Code == 0 })
	c2.Must("muster join " + s.Token("controller"))
	c3.Must("muster join " + s.Token("controller"))

	// c2 misses an entry, so only the survivor can win the election between these two.
	c2.Must("muster host stop")
	c1.Must("sacctmgr -i add account physics")
	c3.Kill()
	c1.Kill()
	c1.Must("muster host start")
	c2.Must("muster host start")
	s.awaitOutput("c2", "sacctmgr -nP show account", "physics")

	// Without the survivor and at new addresses, each of the other two must answer the greeting of a name that it has as revoked.
	c1.Kill()
	c2.Kill()
	oldNetwork := strings.TrimSuffix(c1.Address, "1")
	newNetwork := "127.254." + strings.Split(oldNetwork, ".")[2] + "."
	for _, name := range []string{"c2", "c3"} {
		h := s.Host(name)
		h.Must(fmt.Sprintf("sed -i '/^join:/d; s/%s/%s/g' %s/*.yaml", oldNetwork, newNetwork, h.Layout.ConfigDir()))
		h.Must(fmt.Sprintf("echo 'join: %[1]s2:7800,%[1]s3:7800' >> %[2]s", newNetwork, h.Layout.ControllerConfig()))
		h.Must("muster host start")
	}
	s.awaitOutput("c3", "sacctmgr -nP show account", "physics")
}
