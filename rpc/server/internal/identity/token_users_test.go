package identity

import (
	"testing"

	"github.com/muster-hpc/muster/ops/host/nss"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// fixedAnswer is a name service that answers every lookup alike.
type fixedAnswer struct {
	uid       uint32
	err       error
	directory bool
}

func (f fixedAnswer) UserByName(name string) (nss.User, error) {
	return nss.User{Name: name, UID: f.uid}, f.err
}

func (f fixedAnswer) HasDirectory() bool { return f.directory }

func TestATokenIsRefusedOnlyIfItsUserWasKnownAndIsGone(t *testing.T) {
	resolved := &apiv1.ServiceToken{User: "ann", Uid: 1000, CreatorUid: 1000, UserResolved: true}
	neverResolved := &apiv1.ServiceToken{User: "ann", Uid: 1000, CreatorUid: 1000}
	fromAdmin := &apiv1.ServiceToken{User: "ann", Uid: 1000}
	for name, c := range map[string]struct {
		token  *apiv1.ServiceToken
		users  fixedAnswer
		reason string
	}{
		"the user exists":                    {resolved, fixedAnswer{uid: 1000}, ""},
		"the user is deleted":                {resolved, fixedAnswer{err: nss.ErrNotFound}, rpc.ReasonTokenOrphaned},
		"another person has the name":        {resolved, fixedAnswer{uid: 1001}, rpc.ReasonTokenOrphaned},
		"an admin named the deleted user":    {fromAdmin, fixedAnswer{err: nss.ErrNotFound}, rpc.ReasonTokenOrphaned},
		"the directory lacks the user":       {resolved, fixedAnswer{err: nss.ErrNotFound, directory: true}, rpc.ReasonIdentityUnavailable},
		"the lookup fails":                   {resolved, fixedAnswer{err: nss.ErrUnavailable, directory: true}, ""},
		"the controller never knew the user": {neverResolved, fixedAnswer{err: nss.ErrNotFound}, ""},
	} {
		if err := checkTokenUser(c.users, c.token); errdetail.Reason(err) != c.reason {
			t.Errorf("%s: %v, want [%s]", name, err, c.reason)
		}
	}
}
