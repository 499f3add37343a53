package fsm

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	fromUser = apiv1.CredentialOrigin_CREDENTIAL_ORIGIN_USER
	fromJob  = apiv1.CredentialOrigin_CREDENTIAL_ORIGIN_JOB
)

func (r *rig) newSecretHash() []byte {
	hash := sha256.Sum256(fmt.Append(nil, "console", r.index))
	return hash[:]
}

func (r *rig) callerByHash(hash []byte) *apiv1.Principal {
	return access.PrincipalOfToken(access.ServiceToken(&r.m.s.View, access.ServiceTokenID([sha256.Size]byte(hash))))
}

// linkRequest is the command of a caller whose own token lasts for ten minutes.
func (r *rig) linkRequest(origin apiv1.CredentialOrigin) *logv1.ChangeTokens {
	return &logv1.ChangeTokens{
		Change: &logv1.ChangeTokens_CreateLink{CreateLink: &apiv1.CreateConsoleLinkRequest{SecretSha256: r.newSecretHash()}},
		Origin: origin, CredentialExpireTime: &timestamppb.Timestamp{Seconds: r.m.store.Now().Seconds + 600, Nanos: r.m.store.Now().Nanos},
	}
}

func (r *rig) createLink(who *apiv1.Principal) *apiv1.Principal {
	r.t.Helper()
	request := r.linkRequest(fromUser)
	r.must(who, request)
	return r.callerByHash(request.GetCreateLink().SecretSha256)
}

func (r *rig) redemption() *logv1.ChangeTokens {
	return &logv1.ChangeTokens{Change: &logv1.ChangeTokens_RedeemLink{RedeemLink: r.newSecretHash()}}
}

func (r *rig) logIn(who *apiv1.Principal) *apiv1.Principal {
	r.t.Helper()
	link := r.createLink(who)
	redemption := r.redemption()
	r.must(link, redemption)
	return r.callerByHash(redemption.GetRedeemLink())
}

func (r *rig) mintFrom(origin apiv1.CredentialOrigin, user *apiv1.Principal, request *apiv1.CreateTokenRequest) *apiv1.Principal {
	r.t.Helper()
	change := r.tokenFor(user, request)
	change.Origin = origin
	r.must(user, change)
	return r.callerByHash(request.SecretSha256)
}

func TestALinkWorksOnceAndForAMinute(t *testing.T) {
	r := newTrustRig(t)
	used, late, login := r.createLink(alice), r.createLink(alice), r.logIn(alice)
	r.ms += 55_000
	r.must(used, r.redemption())
	r.wantRefusal("a used link", used, r.redemption(), "TOKEN_REVOKED")
	r.wantRefusal("a login as a link", login, r.redemption(), "UNAUTHENTICATED")
	r.ms += 6_000
	r.wantRefusal("a late link", late, r.redemption(), "TOKEN_EXPIRED")
	r.wantSubmission("a login after a minute", login, "", "")
	r.check()
}

func TestALoginEndsWithItsCredential(t *testing.T) {
	r := newTrustRig(t)
	revoked := r.mintFrom(fromUser, alice, &apiv1.CreateTokenRequest{})
	ofRevoked, pending := r.logIn(revoked), r.createLink(revoked)
	r.must(alice, revocationOf(revoked))
	r.wantSubmission("a revoked token's login", ofRevoked, "", "TOKEN_REVOKED")
	r.wantRefusal("a revoked token's link", pending, r.redemption(), "TOKEN_REVOKED")

	ofTrustedHost := r.logIn(userOn("n3", 1000, "alice"))
	r.must(member, &logv1.ChangeHosts{Request: &apiv1.ChangeHostsRequest{Names: []string{"n3"}, Change: &apiv1.ChangeHostsRequest_Remove{Remove: true}}})
	r.wantSubmission("a removed host's login", ofTrustedHost, "", "TOKEN_ORPHANED")

	ofAgent, ofLasting := r.logIn(alice), r.logIn(r.mintFrom(fromUser, alice, &apiv1.CreateTokenRequest{}))
	r.ms += 601_000
	r.wantSubmission("an expired agent token's login", ofAgent, "", "TOKEN_EXPIRED")
	r.wantSubmission("a lasting token's login", ofLasting, "", "")
	r.ms += identity.MaxConsoleLoginS * 1000
	r.wantSubmission("a login of yesterday", ofLasting, "", "TOKEN_EXPIRED")

	beforeRestore := r.logIn(alice)
	r.must(member, &logv1.Bootstrap{Incarnation: 2})
	r.wantSubmission("a login from before a restore", beforeRestore, "", "TOKEN_REVOKED")
}

func TestALoginDoesNotOutrankItsCredential(t *testing.T) {
	r := newTrustRig(t)
	scoped := r.logIn(r.mintFrom(fromUser, root, &apiv1.CreateTokenRequest{Role: roleUser, Accounts: []string{"physics"}}))
	if scoped.Role != roleUser {
		t.Errorf("the login of root's user token has the role %v", scoped.Role)
	}
	r.wantSubmission("another account", scoped, "biology", permissionDenied)
	r.wantRefusal("a token", scoped, r.tokenFor(root, &apiv1.CreateTokenRequest{}), permissionDenied)
	r.wantRefusal("a link", scoped, r.linkRequest(fromUser), permissionDenied)

	reader := r.logIn(r.mintFrom(fromUser, root, &apiv1.CreateTokenRequest{Role: roleReadOnly}))
	r.wantSubmission("a read-only token's login", reader, "", permissionDenied)
	r.wantRefusal("ending another login", reader, revocationOf(scoped), permissionDenied)
	r.must(reader, revocationOf(reader))
	r.wantSubmission("after the logout", reader, "", "TOKEN_REVOKED")

	operator := r.logIn(userOn("n3", 700, "olga"))
	wasOperator := access.IsOperator(&r.m.s.View, operator)
	r.must(member, &logv1.ChangeHosts{Request: &apiv1.ChangeHostsRequest{Names: []string{"n3"}, Change: &apiv1.ChangeHostsRequest_Trusted{}}})
	if !wasOperator || access.IsOperator(&r.m.s.View, operator) {
		t.Error("an operator's login does not follow the trust in its host")
	}
}

func TestAJobCreatesNoLink(t *testing.T) {
	r := newTrustRig(t)
	r.wantRefusal("a job", alice, r.linkRequest(fromJob), permissionDenied)
	r.wantRefusal("an old agent", alice, r.linkRequest(0), permissionDenied)
	token := r.mintFrom(fromJob, alice, &apiv1.CreateTokenRequest{})
	r.wantRefusal("a job's service token", token, r.linkRequest(fromUser), permissionDenied)
	r.wantRefusal("its child", r.mintFrom(fromUser, token, &apiv1.CreateTokenRequest{}), r.linkRequest(fromUser), permissionDenied)
}

func TestAnOidcLoginEndsWithTheIssuer(t *testing.T) {
	r := newTrustRig(t)
	r.configureSettings(&apiv1.Settings{Oidc: &apiv1.OidcSettings{Issuer: "https://login.example", Audience: "muster", UsernameClaim: "name"}})
	login := r.logIn(&apiv1.Principal{Kind: userKind, Uid: 1000, Name: "alice", OidcSubject: "a", Role: roleUser})
	r.wantSubmission("an OIDC login", login, "", "")
	r.configureSettings(&apiv1.Settings{Oidc: &apiv1.OidcSettings{Issuer: "https://login.example", Audience: "muster", UsernameClaim: "name", MinUid: 2000}})
	r.wantSubmission("below min_uid", login, "", "UNAUTHENTICATED")
	r.configureSettings(&apiv1.Settings{Oidc: &apiv1.OidcSettings{Issuer: "https://other.example", Audience: "muster", UsernameClaim: "name"}})
	r.wantSubmission("another issuer", login, "", "TOKEN_ORPHANED")
}

func TestAnOidcLoginEndsWhenTheIssuersTokensAreRestricted(t *testing.T) {
	r := newRig(t)
	r.bootAt(level.OidcClaims)
	r.join("n1", 8, 0)
	oidc := &apiv1.OidcSettings{Issuer: "https://login.example", Audience: "muster", UsernameClaim: "name"}
	for _, restrict := range []func(){
		func() { oidc.UsernameDomain = "example.org" },
		func() {
			oidc.RequiredClaims = []*apiv1.OidcRequiredClaim{{Claim: "groups", Values: []string{"a", "b"}}}
		},
		func() { oidc.RequiredClaims[0].Values = []string{"a"} },
	} {
		r.configureSettings(&apiv1.Settings{Oidc: proto.CloneOf(oidc)})
		login := r.logIn(&apiv1.Principal{Kind: userKind, Uid: 1000, Name: "alice", OidcSubject: "a", Role: roleUser})
		r.wantSubmission("an OIDC login", login, "", "")
		restrict()
		r.configureSettings(&apiv1.Settings{Oidc: proto.CloneOf(oidc)})
		r.wantSubmission(oidc.String(), login, "", "TOKEN_ORPHANED")
	}
}

func TestOidcRestrictionsThatNoTokenCouldMeetAreRefused(t *testing.T) {
	r := newRig(t)
	r.bootAt(level.OidcClaims)
	for _, oidc := range []*apiv1.OidcSettings{
		{UsernameDomain: "@example.org"},
		{RequiredClaims: []*apiv1.OidcRequiredClaim{{Claim: "hd"}}},
		{RequiredClaims: []*apiv1.OidcRequiredClaim{{Claim: "hd", Values: []string{""}}}},
		{RequiredClaims: []*apiv1.OidcRequiredClaim{{Values: []string{"a"}}}},
		{RequiredClaims: []*apiv1.OidcRequiredClaim{{Claim: "hd", Values: []string{strings.Repeat("a", 5000)}}}},
	} {
		oidc.Issuer, oidc.Audience, oidc.UsernameClaim = "https://login.example", "muster", "name"
		configuration := testConfiguration()
		configuration.Settings.Oidc = oidc
		r.wantRefusal(oidc.String(), root, &logv1.Configure{Configuration: configuration}, "CONFIGURATION_INVALID")
		newTrustRig(t).wantRefusal("at level 8", root, &logv1.Configure{Configuration: configuration}, "LEVEL_TOO_LOW")
	}
}

func TestANewLoginDisplacesAUsersOldest(t *testing.T) {
	r := newTrustRig(t)
	other, oldest := r.logIn(bob), r.logIn(alice)
	r.ms += 1000
	for range identity.MaxConsoleGrantsPerUser {
		r.logIn(alice)
	}
	r.wantSubmission("the oldest login", oldest, "", "TOKEN_REVOKED")
	r.wantSubmission("another user's login", other, "", "")
	stored := 0
	for range r.m.s.Entries(state.EntryToken) {
		stored++
	}
	if stored != identity.MaxConsoleGrantsPerUser+1 {
		t.Errorf("%d logins are stored", stored)
	}
}

func TestALoginRemembersThatAControllerKnewItsUser(t *testing.T) {
	r := newTrustRigAt(t, level.BoundedSecrets)
	request := r.linkRequest(fromUser)
	request.UserResolves = true
	r.must(alice, request)
	redemption := r.redemption()
	r.must(r.callerByHash(request.GetCreateLink().SecretSha256), redemption)
	if login := access.ServiceToken(&r.m.s.View, r.callerByHash(redemption.GetRedeemLink()).TokenId); !login.UserResolved {
		t.Errorf("the login would outlive its user's account: %v", login)
	}
}
