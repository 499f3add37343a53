package hosts

import (
	"strings"
	"testing"
)

func TestAServiceTokenEndsWithItsUsersAccount(t *testing.T) {
	site := InNamespaces(t)
	c1 := site.Host("c1")
	c1.Init("")
	whoami := "MUSTER_TOKEN=" + c1.MustAs(OrdinaryUser, "muster token create nightly") + " muster whoami"
	c1.Must(whoami)

	site.writeSystemFile("passwd", "root:x:0:0::/root:/bin/bash\n")
	c1.Must("muster host restart") // The controller would remember the user for a minute.

	if outcome := c1.Run(whoami); !strings.Contains(outcome.Stderr, "no longer knows its user") {
		t.Errorf("the token of a deleted user gives %+v", outcome)
	}
	if list := c1.Must("muster token list"); !strings.Contains(list, "orphaned") {
		t.Errorf("the list does not show that the token has ended:\n%s", list)
	}
}
