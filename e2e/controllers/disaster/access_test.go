package disaster

import (
	"strings"
	"testing"
)

// After the backup, one of each kind of access is revoked, and one of each is kept.
func TestRevokedAccessStaysRevokedAfterARestore(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 2)
	c1, login := s.Host("c1"), s.Token("login")
	for _, name := range []string{"removed", "reimaged", "distrusted", "kept"} {
		s.Host(name).Must("muster join " + login)
	}
	setAdmins := func(uids string) {
		s.write("admins.yaml", "settings: {operator_uids: ["+uids+"]}\n")
		c1.Must("muster apply -f admins.yaml")
	}
	setAdmins("4001, 4002")
	c1.Must("muster hosts trust distrusted kept; sacctmgr -iQ add account lab; sacctmgr -iQ add user olga,otto account=lab adminlevel=operator")
	leaked := c1.Must("muster join-token create --role controller")
	c1.Must("muster hosts require-trust off; muster backup create lab.mbak; muster hosts require-trust on")

	setAdmins("4002")
	c1.Must("muster join-token revoke " + leaked + "; muster hosts untrust distrusted; muster hosts remove removed reimaged; " +
		"sacctmgr -iQ modify user otto set adminlevel=none")
	s.Host("reimaged").Wipe()
	s.Host("reimaged").Must("muster join " + login)
	c1.Must("srun -N2 true") // Both nodes have heard of all this.
	c1.Wipe()

	c1.Must("muster backup restore lab.mbak --key-file recovery.key")
	c1.Must("srun -N2 true") // The restore is settled.

	s.expectRefusal("removed", "sinfo", "was removed")
	s.Host("reimaged").Must("sinfo")
	s.expectRefusal("distrusted", "muster join-token list", "is not trusted")
	s.Host("kept").Must("muster join-token list")
	if users := c1.Must("sacctmgr -nP show user format=user,adminlevel"); !strings.Contains(users, "olga|Operator") || !strings.Contains(users, "otto|None") {
		t.Errorf("only olga must be an operator:\n%s", users)
	}
	if configuration := c1.Must("muster cluster export --no-version"); strings.Contains(configuration, "4001") || !strings.Contains(configuration, "4002") {
		t.Errorf("only 4002 must be an admin:\n%s", configuration)
	}
	s.expectRefusal("intruder", "muster join "+leaked, "is suspended")
	s.expectRefusal("late", "muster join "+login, "is suspended")
	c1.Must("muster join-token reinstate " + login)
	s.Host("late").Must("muster join " + login)
}
