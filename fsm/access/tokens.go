package access

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/roles"
)

// Whether a service token or an OIDC caller is accepted. Servers ask before each call, and Apply asks again for each command, so
// no write follows a revocation in the log.

const (
	tokenValid     = apiv1.TokenState_TOKEN_STATE_VALID
	tokenExpired   = apiv1.TokenState_TOKEN_STATE_EXPIRED
	tokenRevoked   = apiv1.TokenState_TOKEN_STATE_REVOKED
	tokenSuspended = apiv1.TokenState_TOKEN_STATE_SUSPENDED
	tokenOrphaned  = apiv1.TokenState_TOKEN_STATE_ORPHANED

	// serviceTokenIDBytes of the text's hash make the id.
	serviceTokenIDBytes = 8
	// defaultOidcMinUID is where Linux distributions begin the uids of people. Daemons' accounts lie below.
	defaultOidcMinUID = 1000
)

// ServiceTokenID returns the id of the token whose text has this hash.
func ServiceTokenID(hash [sha256.Size]byte) string {
	return hex.EncodeToString(hash[:serviceTokenIDBytes])
}

// ServiceToken returns the service token with this id, or nil.
func ServiceToken(v *state.View, id string) *apiv1.ServiceToken {
	return v.Entry(state.EntryToken.Key(id)).GetServiceToken()
}

// PrincipalOfToken returns the caller whom a service token authenticates. A token from an untrusted host stays bound by the rules
// for that host, which may have paired an operator's uid with another name.
func PrincipalOfToken(token *apiv1.ServiceToken) *apiv1.Principal {
	caller := &apiv1.Principal{
		Kind: userKind, Uid: token.Uid, Gid: token.Gid, Name: token.User,
		TokenId: token.Id, Role: token.Role, Accounts: token.Accounts,
	}
	isLoginFromAgent := token.Console != nil && token.ParentId == "" // it loses the host's trust as the agent's token would
	if token.HostUntrusted || isLoginFromAgent {
		caller.VouchedBy = token.Host
	}
	caller.OidcSubject = token.Console.GetOidcSubject()
	return caller
}

// StateOfToken says whether a token is accepted at a time. A token is no better than the token that created it. A nil token
// counts as revoked, because only revoked and expired tokens are forgotten.
func StateOfToken(v *state.View, token *apiv1.ServiceToken, now *timestamppb.Timestamp) apiv1.TokenState {
	switch {
	case token == nil || token.RevokeTime != nil:
		return tokenRevoked
	case !records.Later(token.ExpireTime, now):
		return tokenExpired
	}
	if token.Console != nil {
		if grantState := stateOfConsoleGrant(v, token, now); grantState != tokenValid {
			return grantState
		}
	}
	if token.ParentId != "" {
		parent := ServiceToken(v, token.ParentId)
		if records.Later(parent.GetCreateTime(), token.CreateTime) { // the parent was forgotten, and its text registered again
			return tokenRevoked
		}
		if parentState := StateOfToken(v, parent, now); parentState != tokenValid {
			return parentState
		}
		if parent.Uid != token.Uid && !isAdminUID(v, parent.Uid) {
			return tokenOrphaned
		}
	}
	switch {
	case token.Incarnation != v.Incarnation():
		return tokenSuspended
	case token.CreatorUid != token.Uid && !isAdminUID(v, token.CreatorUid):
		return tokenOrphaned
	case token.HostUntrusted && hasOutlivedItsHost(v, token):
		return tokenOrphaned
	}
	return tokenValid
}

// HasLiveTokens reports whether a restore of this state would suspend a token.
func HasLiveTokens(v *state.View) bool {
	for entry := range v.Entries(state.EntryToken) {
		token := entry.GetServiceToken()
		if token.Console != nil {
			continue
		}
		if tokenState := StateOfToken(v, token, v.Now()); tokenState != tokenRevoked && tokenState != tokenExpired {
			return true
		}
	}
	return false
}

// hasOutlivedItsHost reports whether the untrusted host on which a token was created could not authenticate its user today.
// Root on that host may have created the token.
func hasOutlivedItsHost(v *state.View, token *apiv1.ServiceToken) bool {
	if wasHostRemoved(v, token) {
		return true
	}
	return isOperatorAccount(v, token.Uid, token.User) && !HostRecord(v, token.Host).GetTrusted()
}

// wasHostRemoved reports whether the host on which a token was created has been removed or replaced since.
func wasHostRemoved(v *state.View, token *apiv1.ServiceToken) bool {
	host := HostRecord(v, token.Host)
	wasReplaced := host.GetNameReused() && records.Later(host.GetJoinTime(), token.CreateTime)
	return host.GetRemoveTime() != nil || wasReplaced
}

// CheckCredential refuses a caller whose service token or OIDC login is not accepted at a time. Other callers pass.
func CheckCredential(v *state.View, p *apiv1.Principal, now *timestamppb.Timestamp) *apiv1.ErrorDetail {
	if p.GetTokenId() != "" {
		if refusal := checkServiceToken(v, p.TokenId, now); refusal != nil {
			return refusal
		}
	}
	if p.GetOidcSubject() != "" { // a console login can have both
		return checkOidcUser(v, p)
	}
	return nil
}

func checkServiceToken(v *state.View, id string, now *timestamppb.Timestamp) *apiv1.ErrorDetail {
	const remedy = "create a new one with `muster token create`"
	token := ServiceToken(v, id)
	switch StateOfToken(v, token, now) {
	case tokenValid:
		return nil
	case tokenExpired:
		return txn.Refuse("TOKEN_EXPIRED", TokenSubject(id), "token %s expired at %s; "+remedy, id, FormatExpiry(token))
	case tokenSuspended:
		return txn.Refuse("TOKEN_SUSPENDED", TokenSubject(id),
			"token %s is suspended, because the cluster was restored and may have lost its revocation; ask an admin to run `muster token reinstate`", id)
	case tokenOrphaned:
		return txn.Refuse("TOKEN_ORPHANED", TokenSubject(id),
			"token %s is not accepted, because user %s on host %s could not create it today; "+remedy, id, token.Creator, token.Host)
	default:
		return txn.Refuse("TOKEN_REVOKED", TokenSubject(id), "token %s was revoked; "+remedy, id)
	}
}

// TokenSubject names a token in ErrorDetail.subject.
func TokenSubject(id string) string { return "token " + id }

// FormatExpiry writes a token's expiry for a message.
func FormatExpiry(token *apiv1.ServiceToken) string {
	return token.ExpireTime.AsTime().Format(time.RFC3339)
}

// OidcRole returns the highest role of OIDC callers.
func OidcRole(settings *apiv1.OidcSettings) apiv1.Role {
	return cmp.Or(settings.GetMaxRole(), roleUser)
}

func checkOidcUser(v *state.View, p *apiv1.Principal) *apiv1.ErrorDetail {
	settings := v.Settings().GetOidc()
	subject := "user " + p.Name
	minUID := cmp.Or(settings.GetMinUid(), defaultOidcMinUID)
	switch {
	case settings == nil || p.Role > OidcRole(settings):
		return txn.Refuse("UNAUTHENTICATED", subject, "the cluster's OIDC settings have changed; repeat the request")
	case p.Uid == 0:
		return txn.Refuse("UNAUTHENTICATED", subject, "an OIDC token cannot stand for uid 0; use a service token")
	case p.Uid < minUID:
		return txn.Refuse("UNAUTHENTICATED", subject,
			"user %s has uid %d, below settings.oidc.min_uid (%d); use a service token", p.Name, p.Uid, minUID)
	}
	// A ceiling would not hold: a job of this user could ask its node's agent for the user's full rights.
	if isOperatorAccount(v, p.Uid, p.Name) && RoleOfUser(v, p.Uid, p.Name) > OidcRole(settings) {
		return txn.Refuse("UNAUTHENTICATED", subject, "user %s has the role %s, above settings.oidc.max_role (%s); raise that, or use a service token",
			p.Name, roles.Name(RoleOfUser(v, p.Uid, p.Name)), roles.Name(OidcRole(settings)))
	}
	return nil
}
