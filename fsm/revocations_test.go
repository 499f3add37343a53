package fsm

import (
	"crypto/sha256"
	"slices"
	"testing"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestARestoreSuspendsJoinTokensFromItsLevelOn(t *testing.T) {
	for featureLevel, want := range map[uint32]string{level.BoundedSecrets - 1: "", level.BoundedSecrets: "JOIN_TOKEN_SUSPENDED"} {
		h := &twoHistories{lost: newTrustRigAt(t, featureLevel)}
		before, after := createToken(1), createToken(2)
		before.GetCreate().LifetimeS = 3600
		h.lost.must(root, before)
		h.takeBackup()
		r := h.restore()
		r.must(root, after)
		for token, want := range map[*logv1.ChangeJoinToken]string{before: want, after: ""} {
			stored := identity.JoinToken(r.check(), identity.JoinTokenID([sha256.Size]byte(token.GetCreate().SecretSha256)))
			if refusal := identity.CheckJoinToken(stored, stored.Role, r.stamp()); refusal.GetReason() != want {
				t.Errorf("at level %d a token gets %v, want [%s]", featureLevel, refusal, want)
			}
		}
	}
}

func TestLostRevocationsSpareWhatWasGrantedAfterTheRestore(t *testing.T) {
	h := &twoHistories{lost: newTrustRigAt(t, level.BoundedSecrets)}
	h.takeBackup()
	r := h.restore()
	r.must(root, &logv1.ChangeHosts{Request: &apiv1.ChangeHostsRequest{Names: []string{"n2"}, Change: &apiv1.ChangeHostsRequest_Trusted{Trusted: true}}})
	otto := &apiv1.User{Name: "otto", AdminLevel: apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR}
	r.must(root, &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{Users: []*apiv1.User{otto}}})
	r.configureSettings(&apiv1.Settings{OperatorUids: []uint32{500}})

	lost := &logv1.LostRevocations{
		RevokedHosts:   []*apiv1.RevokedHost{{Name: "n1"}},
		UntrustedHosts: []string{"n2", "n3"}, OperatorUsers: []string{"olga", "otto"}, AdminUids: []uint32{500},
	}
	if refusal := r.settle(&logv1.SettleRestore{Step: &logv1.SettleRestore_Revoke{Revoke: lost}}); refusal != nil {
		t.Fatal(refusal)
	}

	v := r.check()
	if access.HostRecord(v, "n1").GetRemoveTime() == nil || access.HostRecord(v, "n3").Trusted || access.RoleOfUser(v, 700, "olga") != roleUser {
		t.Error("access of the restored state was not revoked")
	}
	if !access.HostRecord(v, "n2").Trusted || access.RoleOfUser(v, 701, "otto") != roleOperator || !slices.Contains(v.Settings().OperatorUids, 500) {
		t.Error("access that was granted after the restore was revoked")
	}
	if left := identity.StillGranted(v, lost); left.String() != "" {
		t.Errorf("the leader would repeat %v for ever", left)
	}
}

func TestTrustIsRequiredAgainUnlessAnAdminHasDecidedSinceTheRestore(t *testing.T) {
	optOut := &logv1.ChangeHosts{Request: &apiv1.ChangeHostsRequest{Change: &apiv1.ChangeHostsRequest_RequireTrust{}}}
	for _, hasDecided := range []bool{false, true} {
		h := &twoHistories{lost: newTrustRigAt(t, level.BoundedSecrets)}
		h.lost.must(member, optOut)
		h.takeBackup()
		r := h.restore()
		if hasDecided {
			r.must(member, optOut)
		}
		lost := &logv1.LostRevocations{RequireTrust: true}
		if refusal := r.settle(&logv1.SettleRestore{Step: &logv1.SettleRestore_Revoke{Revoke: lost}}); refusal != nil {
			t.Fatal(refusal)
		}
		if v := r.check(); access.RequiresTrust(v) == hasDecided || identity.StillGranted(v, lost).RequireTrust {
			t.Errorf("decided anew: %v; trust is required: %v; left to repeat: %v", hasDecided, access.RequiresTrust(v), identity.StillGranted(v, lost))
		}
	}
}
