package fsm

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"testing"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const permissionDenied = "PERMISSION_DENIED"

// tokenFor returns a command that creates a token with a new secret.
func (r *rig) tokenFor(user *apiv1.Principal, request *apiv1.CreateTokenRequest) *logv1.ChangeTokens {
	hash := sha256.Sum256(fmt.Append(nil, r.index))
	request.SecretSha256, request.User = hash[:], user.Name
	return &logv1.ChangeTokens{Change: &logv1.ChangeTokens_Create{Create: request}, Uid: user.Uid, Gid: user.Gid}
}

// mint creates a token and returns its caller.
func (r *rig) mint(creator, user *apiv1.Principal, request *apiv1.CreateTokenRequest) *apiv1.Principal {
	r.t.Helper()
	r.must(creator, r.tokenFor(user, request))
	return access.PrincipalOfToken(access.ServiceToken(&r.m.s.View, access.ServiceTokenID([sha256.Size]byte(request.SecretSha256))))
}

func revocationOf(token *apiv1.Principal) *logv1.ChangeTokens {
	return &logv1.ChangeTokens{Change: &logv1.ChangeTokens_Revoke{Revoke: token.TokenId}}
}

// wantSubmission compares the reason for which a submission to an account is refused; "" means none.
func (r *rig) wantSubmission(what string, who *apiv1.Principal, account, reason string) {
	r.t.Helper()
	spec := runSpec()
	spec.Account = account
	result := r.do(who, &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}})
	refusal := result.Refusal
	if refusal == nil {
		refusal = result.Submitted[0].Refusal
	}
	if refusal.GetReason() != reason {
		r.t.Errorf("%s: got %v, want [%s]", what, refusal, reason)
	}
}

func (r *rig) submitTo(who *apiv1.Principal, account string) uint32 {
	r.t.Helper()
	spec := batchSpec()
	spec.Account = account
	return r.submit(who, spec)
}

func (r *rig) configureSettings(settings *apiv1.Settings) {
	r.t.Helper()
	configuration := testConfiguration()
	configuration.Settings = settings
	r.must(member, &logv1.Configure{Configuration: configuration})
}

func TestApplyRefusesATokenThatHasEnded(t *testing.T) {
	r := newTrustRig(t)
	parent := r.mint(alice, alice, &apiv1.CreateTokenRequest{})
	child := r.mint(parent, alice, &apiv1.CreateTokenRequest{})
	short := r.mint(alice, alice, &apiv1.CreateTokenRequest{LifetimeS: 60})
	for _, token := range []*apiv1.Principal{parent, child, short} {
		r.wantSubmission("a valid token", token, "", "")
	}
	r.wantRefusal("revoking another user's token", bob, revocationOf(parent), "TOKEN_UNKNOWN")
	r.wantRefusal("revoking the parent", child, revocationOf(parent), permissionDenied)
	r.must(alice, revocationOf(parent))
	r.wantSubmission("a revoked token", parent, "", "TOKEN_REVOKED")
	r.wantSubmission("the child of a revoked token", child, "", "TOKEN_REVOKED")
	r.wantSubmission("another token", short, "", "")
	r.ms += 60_000
	r.wantSubmission("an expired token", short, "", "TOKEN_EXPIRED")
	r.check()
}

func TestATokenCreatesNoWiderOrLongerToken(t *testing.T) {
	r := newTrustRig(t)
	olga := userOn("n3", 700, "olga")
	scoped := r.mint(root, root, &apiv1.CreateTokenRequest{Role: roleUser, Accounts: []string{"physics"}, LifetimeS: 3600})
	reader := r.mint(root, root, &apiv1.CreateTokenRequest{Role: roleReadOnly})
	oidc := &apiv1.Principal{Kind: userKind, Uid: 1000, Name: "alice", OidcSubject: "a", Role: roleUser}
	r.configureSettings(&apiv1.Settings{Oidc: &apiv1.OidcSettings{Issuer: "https://login.example", Audience: "muster", UsernameClaim: "name"}})
	for _, c := range []struct {
		what          string
		creator, user *apiv1.Principal
		request       *apiv1.CreateTokenRequest
		reason        string
	}{
		{"a role above the user's", root, alice, &apiv1.CreateTokenRequest{Role: roleOperator}, permissionDenied},
		{"a role above the creator's", olga, olga, &apiv1.CreateTokenRequest{Role: roleAdmin}, permissionDenied},
		{"another user, by a user", alice, bob, &apiv1.CreateTokenRequest{}, permissionDenied},
		{"another user, by an operator", olga, bob, &apiv1.CreateTokenRequest{}, permissionDenied},
		{"another user, by root's user token", scoped, bob, &apiv1.CreateTokenRequest{}, permissionDenied},
		{"a higher role", scoped, root, &apiv1.CreateTokenRequest{Role: apiv1.Role_ROLE_COORDINATOR}, permissionDenied},
		{"another account", scoped, root, &apiv1.CreateTokenRequest{Accounts: []string{"biology"}}, permissionDenied},
		{"a later expiry", scoped, root, &apiv1.CreateTokenRequest{LifetimeS: 3601}, permissionDenied},
		{"any token, read-only", reader, root, &apiv1.CreateTokenRequest{Role: roleReadOnly}, permissionDenied},
		{"any token, by OIDC", oidc, alice, &apiv1.CreateTokenRequest{}, permissionDenied},
		{"root's, on an untrusted host", userOn("n1", 0, "root"), root, &apiv1.CreateTokenRequest{Role: roleUser}, notTrusted},
		{"an operator's with accounts", root, root, &apiv1.CreateTokenRequest{Role: roleOperator, Accounts: []string{"a"}}, "TOKEN_INVALID"},
		{"91 days, by a user", alice, alice, &apiv1.CreateTokenRequest{LifetimeS: 91 * 86_400}, "TOKEN_INVALID"},
		{"91 days, by an admin", root, alice, &apiv1.CreateTokenRequest{LifetimeS: 91 * 86_400, Name: "ci"}, ""},
		{"a name that is taken", alice, alice, &apiv1.CreateTokenRequest{Name: "ci"}, "TOKEN_NAME_TAKEN"},
	} {
		r.wantRefusal(c.what, c.creator, r.tokenFor(c.user, c.request), c.reason)
	}
	r.ms += 1000
	child := access.ServiceToken(&r.m.s.View, r.mint(scoped, root, &apiv1.CreateTokenRequest{}).TokenId)
	parent := access.ServiceToken(&r.m.s.View, scoped.TokenId)
	if child.Role != roleUser || len(child.Accounts) != 1 || !proto.Equal(child.ExpireTime, parent.ExpireTime) {
		t.Errorf("a request for the defaults gave %v to %v", child, parent)
	}
}

func TestRootsTokenHasOnlyItsOwnRole(t *testing.T) {
	r := newTrustRig(t)
	operations := []struct {
		needs apiv1.Role
		op    func() proto.Message
	}{
		{roleUser, func() proto.Message { return &logv1.CancelJobs{JobIds: []uint32{r.submit(root, batchSpec())}} }},
		{roleOperator, func() proto.Message { return &logv1.CancelJobs{JobIds: []uint32{r.submit(alice, batchSpec())}} }},
		{roleOperator, func() proto.Message {
			return &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{Accounts: []*apiv1.Account{{Name: "a"}}}}
		}},
		{roleAdmin, func() proto.Message { return &logv1.Configure{Configuration: testConfiguration()} }},
		{roleAdmin, func() proto.Message { return r.tokenFor(alice, &apiv1.CreateTokenRequest{}) }},
	}
	for role := roleReadOnly; role <= roleAdmin; role++ {
		token := r.mint(root, root, &apiv1.CreateTokenRequest{Role: role})
		for i, operation := range operations {
			reason := ""
			if role < operation.needs {
				reason = permissionDenied
			}
			r.wantRefusal(fmt.Sprintf("operation %d with %v", i, role), token, operation.op(), reason)
		}
	}
}

func TestAScopedTokenActsOnlyInItsAccounts(t *testing.T) {
	r := newTrustRig(t)
	r.must(root, &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{Accounts: []*apiv1.Account{
		{Name: "biology", Users: []*apiv1.Membership{{User: "alice"}}}, {Name: "physics"}, {Name: "optics", Parent: "physics"},
	}}})
	token := r.mint(alice, alice, &apiv1.CreateTokenRequest{Accounts: []string{"physics"}})
	r.wantSubmission("a sub-account", token, "optics", "")
	r.wantSubmission("another account", token, "biology", permissionDenied)
	inside, outside := r.submitTo(token, ""), r.submitTo(alice, "")
	v := r.check()
	if got := v.Job(inside).Spec.Account; got != "physics" {
		t.Errorf("a job without an account went to %q", got)
	}
	if !access.MayReadJobData(v, token, v.Job(inside)) || access.MayReadJobData(v, token, v.Job(outside)) {
		t.Error("the token must read the data of the job in its account, and no other")
	}
	move := &apiv1.UpdateJobRequest{JobIds: []uint32{inside}, Change: &apiv1.UpdateJobRequest_Account{Account: "biology"}}
	r.wantRefusal("moving a job out", token, &logv1.UpdateJobs{Request: move}, permissionDenied)
	r.wantRefusal("cancelling outside", token, &logv1.CancelJobs{JobIds: []uint32{outside}}, permissionDenied)
	r.wantRefusal("cancelling inside", token, &logv1.CancelJobs{JobIds: []uint32{inside}}, "")
}

func TestATokenEndsWithTheRightToCreateIt(t *testing.T) {
	r := newTrustRig(t)
	ada := userOn("n3", 500, "ada")
	forBob := r.mint(ada, bob, &apiv1.CreateTokenRequest{})
	adas := r.mint(root, ada, &apiv1.CreateTokenRequest{})
	throughAdas := r.mint(adas, bob, &apiv1.CreateTokenRequest{})
	r.configureSettings(&apiv1.Settings{})
	r.wantSubmission("a token from a former admin", forBob, "", "TOKEN_ORPHANED")
	r.wantSubmission("a token from a former admin's token", throughAdas, "", "TOKEN_ORPHANED")
	r.wantSubmission("a former admin's own token", adas, "", "")
	r.wantRefusal("configuring as a former admin", adas, &logv1.Configure{Configuration: testConfiguration()}, permissionDenied)

	fromN1 := r.mint(userOn("n1", 1000, "alice"), alice, &apiv1.CreateTokenRequest{})
	fromN2 := r.mint(userOn("n2", 1001, "bob"), bob, &apiv1.CreateTokenRequest{})
	r.wantSubmission("a token from an untrusted host", fromN1, "", "")
	r.configureSettings(&apiv1.Settings{OperatorUids: []uint32{1000}})
	r.wantSubmission("the same after its user became an admin", fromN1, "", "TOKEN_ORPHANED")
	r.must(member, &logv1.ChangeHosts{Request: &apiv1.ChangeHostsRequest{Names: []string{"n2"}, Change: &apiv1.ChangeHostsRequest_Remove{Remove: true}}})
	r.wantSubmission("a token from a removed host", fromN2, "", "TOKEN_ORPHANED")
}

func TestATokenGivesAnUntrustedHostNoJobOfAnOperator(t *testing.T) {
	r := newTrustRig(t)
	job := r.submit(userOn("n3", 700, "olga"), batchSpec())
	renamed := userOn("n1", 700, "someone")
	token := r.mint(renamed, renamed, &apiv1.CreateTokenRequest{})
	r.wantRefusal("cancelling", token, &logv1.CancelJobs{JobIds: []uint32{job}}, notTrusted)
	r.wantRefusal("cancelling with a second token", r.mint(token, renamed, &apiv1.CreateTokenRequest{}), &logv1.CancelJobs{JobIds: []uint32{job}}, notTrusted)
}

func TestARestoreSuspendsTokensUntilAnAdminReinstatesThem(t *testing.T) {
	r := newTrustRig(t)
	token := r.mint(alice, alice, &apiv1.CreateTokenRequest{})
	r.must(member, &logv1.Bootstrap{Incarnation: 2})
	r.wantSubmission("after a restore", token, "", "TOKEN_SUSPENDED")
	reinstate := &logv1.ChangeTokens{Change: &logv1.ChangeTokens_Reinstate{Reinstate: &apiv1.ReinstateTokensRequest{Ids: []string{token.TokenId}}}}
	r.wantRefusal("reinstating", alice, reinstate, permissionDenied)
	r.must(root, reinstate)
	r.wantSubmission("reinstated", token, "", "")
	r.must(root, revocationOf(token))
	r.wantRefusal("reinstating a revoked token", root, reinstate, "TOKEN_INVALID")
}

func TestAUsersStoredTokensAreBounded(t *testing.T) {
	r := newTrustRig(t)
	for range identity.MaxTokensPerUser {
		r.mint(alice, alice, &apiv1.CreateTokenRequest{LifetimeS: 10})
	}
	r.wantRefusal("one more", alice, r.tokenFor(alice, &apiv1.CreateTokenRequest{}), "TOKENS_TOO_MANY")
	r.mint(bob, bob, &apiv1.CreateTokenRequest{})
	r.ms += 10_000
	r.mint(alice, alice, &apiv1.CreateTokenRequest{})
	stored := 0
	for range r.check().Entries(state.EntryToken) {
		stored++
	}
	if stored != 2 {
		t.Errorf("%d tokens are stored; want the 2 valid ones", stored)
	}
}

func TestTokensNeedTheirFeatureLevel(t *testing.T) {
	r := newRig(t)
	r.bootAt(level.Identities - 1)
	r.wantRefusal("a token", root, r.tokenFor(root, &apiv1.CreateTokenRequest{}), "LEVEL_TOO_LOW")
	account := &apiv1.Account{Name: "a", Coordinators: []string{"alice"}}
	r.wantRefusal("a coordinator", root, &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{Accounts: []*apiv1.Account{account}}}, "LEVEL_TOO_LOW")
}

// Remembered requests share their principals through a cache, which a replica that loaded a snapshot does not have.
func TestReplicasAgreeWhenOneUserHasSeveralTokens(t *testing.T) {
	r := newTrustRig(t)
	first, second := r.mint(alice, alice, &apiv1.CreateTokenRequest{}), r.mint(alice, alice, &apiv1.CreateTokenRequest{})
	submit := func(who *apiv1.Principal, serial byte) {
		cmd := command(&logv1.SubmitJobs{Specs: []*apiv1.JobSpec{runSpec()}})
		id := uuid.MustParse(fmt.Sprintf("%012x70008000%012x", r.ms, serial))
		cmd.Principal, cmd.RequestId = who, id.String()
		if refusal := r.entry(cmd)[0].Refusal; refusal != nil {
			t.Fatal(refusal)
		}
	}
	submit(first, 1)
	var snapshot bytes.Buffer
	if err := r.check().WriteSnapshot(&snapshot); err != nil {
		t.Fatal(err)
	}
	restored := New()
	if err := restored.Restore(&snapshot); err != nil {
		t.Fatal(err)
	}
	submit(second, 2)
	if _, err := restored.Apply(r.index, r.term, r.log[len(r.log)-1]); err != nil || restored.Digest() != r.m.Digest() {
		t.Errorf("the replicas differ (%v)", err)
	}
}

func TestOidcNeverStandsForAPrivilegedUser(t *testing.T) {
	r := newTrustRig(t)
	login := func(uid uint32, name string, role apiv1.Role) *apiv1.Principal {
		return &apiv1.Principal{Kind: userKind, Uid: uid, Name: name, OidcSubject: "s", Role: role}
	}
	r.wantSubmission("without settings", login(1000, "alice", roleUser), "", "UNAUTHENTICATED")
	oidc := &apiv1.OidcSettings{Issuer: "https://login.example", Audience: "muster", UsernameClaim: "name"}
	r.configureSettings(&apiv1.Settings{Oidc: oidc, OperatorUids: []uint32{2000}})
	r.wantSubmission("a user", login(1000, "alice", roleUser), "", "")
	r.wantSubmission("a daemon's account", login(999, "postgres", roleUser), "", "UNAUTHENTICATED")
	r.wantSubmission("an admin", login(2000, "ada", roleUser), "", "UNAUTHENTICATED")
	oidc.MaxRole, oidc.MinUid = roleAdmin, 1
	r.configureSettings(&apiv1.Settings{Oidc: oidc, OperatorUids: []uint32{2000}})
	r.wantSubmission("an admin, allowed", login(2000, "ada", roleAdmin), "", "")
	r.wantSubmission("root", login(0, "root", roleAdmin), "", "UNAUTHENTICATED")

	oidc.Issuer = "http://login.example"
	configuration := testConfiguration()
	configuration.Settings.Oidc = oidc
	r.wantRefusal("an issuer without TLS", root, &logv1.Configure{Configuration: configuration}, "CONFIGURATION_INVALID")
}
