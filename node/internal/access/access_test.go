package access

import (
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/ops/host/nss"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestARestartedAgentRemembersWhichHostsItBelieves(t *testing.T) {
	dir, log := t.TempDir(), slog.New(slog.DiscardHandler)
	access := &apiv1.HostAccess{Version: 7, RequireTrust: true, RevokedHosts: []*apiv1.RevokedHost{{Name: "n2"}}}
	first := LoadHosts(dir, log)
	sent := time.Unix(1_000_000, 0)
	first.Update(access, sent)
	first.Update(nil, time.Now()) // a response without news
	if asOf := LoadHosts(filepath.Dir(first.path), first.log).asOf.Load(); !asOf.Equal(sent) {
		t.Errorf("after a restart the rules are of %v, want %v", asOf, sent)
	}
	if got := LoadHosts(dir, log).current.Load(); !proto.Equal(got, access) {
		t.Errorf("got %v, want %v", got, access)
	}
}

func TestATrustedNodeRefusesAnOwnerThatAnotherHostMadeUp(t *testing.T) {
	olga := &nss.Account{User: nss.User{Name: "olga", UID: 1500, GID: 100}, Groups: []uint32{100, 2000}}
	for _, c := range []struct {
		what    string
		owner   *apiv1.JobOwner
		known   *nss.Account
		refused bool
	}{
		{"the account as it is", &apiv1.JobOwner{Uid: 1500, Gid: 100, User: "olga"}, olga, false},
		{"one of the user's other groups", &apiv1.JobOwner{Uid: 1500, Gid: 2000, User: "olga"}, olga, false},
		{"an operator's uid under another name", &apiv1.JobOwner{Uid: 1500, Gid: 100, User: "eva"}, olga, true},
		{"a group that the user is not in", &apiv1.JobOwner{Uid: 1500, Gid: 6, User: "olga"}, olga, true},
		{"an unknown user", &apiv1.JobOwner{Uid: 4242, Gid: 4242}, nil, false},
		{"an unknown user in a system group", &apiv1.JobOwner{Uid: 4242, Gid: 6}, nil, true},
	} {
		if mismatch := findOwnerMismatch(c.owner, c.known, []string{"olga"}); (mismatch != "") != c.refused {
			t.Errorf("%s: got %q", c.what, mismatch)
		}
	}
}
