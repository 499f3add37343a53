package identity

import (
	"cmp"
	"crypto/sha256"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/roles"
)

const tokenValid = apiv1.TokenState_TOKEN_STATE_VALID

// Bounds of service tokens; see docs/limits.md.
const (
	secondsPerDay = 24 * 60 * 60
	// defaultTokenLifetimeS ends a token that was made for a trial and forgotten.
	defaultTokenLifetimeS = 30 * secondsPerDay
	// defaultUserTokenLimitS is the default of Settings.max_user_token_lifetime_s.
	defaultUserTokenLimitS = 90 * secondsPerDay
	// maxTokenLifetimeS allows a yearly rotation.
	maxTokenLifetimeS = 366 * secondsPerDay
	// endedTokenRetentionS is how long a token is kept after its expiry, so that a refusal can say why.
	endedTokenRetentionS = 7 * secondsPerDay
	// maxTokens bounds the table, which each creation scans. Admins may exceed it, so that users cannot lock them out.
	maxTokens = 20_000
	// MaxTokensPerUser leaves room for a script that runs `scontrol token` every few seconds.
	MaxTokensPerUser = 500
	// maxTokenAncestors bounds the chain of creating tokens that each call walks.
	maxTokenAncestors = 3
	// maxTokenAccounts bounds what each command of the token carries.
	maxTokenAccounts = 32
	// maxTokenNameBytes keeps listings readable.
	maxTokenNameBytes = 64
	// maxReinstatedTokens keeps a command within a log entry.
	maxReinstatedTokens = 1000
)

// ChangeTokens creates, revokes or reinstates service tokens, console links and console logins.
func ChangeTokens(tx txn.Tx, c *logv1.ChangeTokens) *logv1.Result {
	switch {
	case c.GetCreate() != nil:
		return &logv1.Result{Refusal: createToken(tx, c)}
	case c.GetCreateLink() != nil:
		return &logv1.Result{Refusal: createConsoleLink(tx, c)}
	case len(c.GetRedeemLink()) > 0:
		return &logv1.Result{Refusal: redeemConsoleLink(tx, c.GetRedeemLink())}
	case c.GetReinstate() != nil:
		return &logv1.Result{Refusal: reinstateTokens(tx, c.GetReinstate())}
	default:
		return &logv1.Result{Refusal: revokeToken(tx, c.GetRevoke())}
	}
}

func putToken(tx txn.Tx, token *apiv1.ServiceToken) {
	tx.State.PutEntry(&logv1.Entry{Key: state.EntryToken.Key(token.Id), Revision: tx.Revision, Item: &logv1.Entry_ServiceToken{ServiceToken: token}})
}

func createToken(tx txn.Tx, c *logv1.ChangeTokens) *apiv1.ErrorDetail {
	v, caller, request := tx.View(), tx.Caller(), c.GetCreate()
	if refusal := checkTokenRequest(request); refusal != nil {
		return refusal
	}
	if refusal := checkTokenCreator(v, caller, c.Uid, request.User); refusal != nil {
		return refusal
	}
	token := &apiv1.ServiceToken{
		Id: access.ServiceTokenID([sha256.Size]byte(request.SecretSha256)), Name: request.Name, SecretSha256: request.SecretSha256,
		User: request.User, Uid: c.Uid, Gid: c.Gid, CreateTime: tx.Now(), Incarnation: v.Incarnation(), UserResolved: c.UserResolves,
	}
	if access.ServiceToken(v, token.Id) != nil {
		return txn.Refuse("TOKEN_INVALID", "secret_sha256", "token %s exists already; use a new secret", token.Id)
	}
	parent := setCreator(v, token, caller, c.Origin)
	var refusal *apiv1.ErrorDetail
	if token.Accounts, refusal = grantAccounts(v, caller, request.Accounts); refusal != nil {
		return refusal
	}
	if token.Role, refusal = grantRole(v, caller, token, request.Role); refusal != nil {
		return refusal
	}
	if token.ExpireTime, refusal = grantExpiry(v, caller, parent, request.LifetimeS); refusal != nil {
		return refusal
	}
	if refusal := reserveTokenSlot(tx, token); refusal != nil {
		return refusal
	}
	putToken(tx, token)
	return nil
}

// setCreator records in a new token who created it and where. If a token did, that is inherited from it, and it is returned.
func setCreator(v *state.View, token *apiv1.ServiceToken, caller *apiv1.Principal, origin apiv1.CredentialOrigin) (parent *apiv1.ServiceToken) {
	parent = access.ServiceToken(v, caller.TokenId)
	if parent == nil {
		token.Creator, token.CreatorUid, token.Origin = caller.Name, caller.Uid, origin
		token.Host, token.HostUntrusted = caller.VouchedBy, access.IsFromUntrustedHost(v, caller)
		return nil
	}
	token.ParentId = parent.Id
	token.Creator, token.CreatorUid, token.Origin = parent.Creator, parent.CreatorUid, parent.Origin
	token.Host, token.HostUntrusted = parent.Host, parent.HostUntrusted
	return parent
}

func checkTokenRequest(r *apiv1.CreateTokenRequest) *apiv1.ErrorDetail {
	switch {
	case len(r.SecretSha256) != sha256.Size:
		return txn.Refuse("TOKEN_INVALID", "secret_sha256", "a token needs the SHA-256 of its text")
	case r.Name != "" && (!bounds.IsName(r.Name) || len(r.Name) > maxTokenNameBytes):
		return txn.Refuse("TOKEN_INVALID", "name", "a token's name has at most %d letters, digits and the characters . _ -", maxTokenNameBytes)
	case len(r.Accounts) > maxTokenAccounts:
		return txn.Refuse("TOKEN_INVALID", "accounts", "a token names at most %d accounts; name their parent instead", maxTokenAccounts)
	}
	return nil
}

// checkTokenCreator refuses a caller who may not create a token for a user. Acting as another user needs an admin: an operator
// may not run programs as one.
func checkTokenCreator(v *state.View, caller *apiv1.Principal, uid uint32, user string) *apiv1.ErrorDetail {
	switch {
	case access.ServiceToken(v, caller.TokenId).GetConsole() != nil:
		return txn.Refuse("PERMISSION_DENIED", "user "+caller.Name, "a console login cannot create a token; create one on a host of the cluster")
	case caller.OidcSubject != "":
		return txn.Refuse("PERMISSION_DENIED", "user "+caller.Name,
			"an OIDC token cannot create a service token, which would outlive it; create one on a host of the cluster")
	case len(tokenAncestry(v, caller.TokenId)) > maxTokenAncestors:
		return txn.Refuse("PERMISSION_DENIED", access.TokenSubject(caller.TokenId),
			"token %s ends a chain of %d tokens and cannot create another; use an earlier one", caller.TokenId, maxTokenAncestors+1)
	case uid != caller.Uid || user != caller.Name:
		return access.RequireAdmin(v, caller, "create a token for another user")
	}
	return nil
}

// tokenAncestry returns the id of a token, followed by those of the tokens that created it.
func tokenAncestry(v *state.View, id string) []string {
	var ids []string
	for ; id != ""; id = access.ServiceToken(v, id).GetParentId() {
		ids = append(ids, id)
	}
	return ids
}

func grantAccounts(v *state.View, caller *apiv1.Principal, asked []string) ([]string, *apiv1.ErrorDetail) {
	if len(asked) == 0 {
		return caller.Accounts, nil
	}
	for _, account := range asked {
		if !bounds.IsName(account) || (quota.Enforced(v) && quota.AccountOf(v, account) == nil) {
			return nil, txn.Refuse("TOKEN_INVALID", "accounts", "there is no account %.64q; `sacctmgr show account` lists them", account)
		}
		if refusal := access.CheckScope(v, caller, account); refusal != nil {
			return nil, refusal
		}
	}
	return asked, nil
}

func grantRole(v *state.View, caller *apiv1.Principal, token *apiv1.ServiceToken, asked apiv1.Role) (apiv1.Role, *apiv1.ErrorDetail) {
	highest := min(access.RoleOf(v, caller), access.RoleOfUser(v, token.Uid, token.User))
	if asked > highest {
		return 0, txn.Refuse("PERMISSION_DENIED", "role", "a token has no higher role than its user and its creator, here %s; %s is not possible",
			roles.Name(highest), roles.Name(asked))
	}
	if len(token.Accounts) > 0 {
		if asked > apiv1.Role_ROLE_COORDINATOR {
			return 0, txn.Refuse("TOKEN_INVALID", "accounts", "the role %s acts on the whole cluster; with accounts use coordinator or lower", roles.Name(asked))
		}
		highest = min(highest, apiv1.Role_ROLE_COORDINATOR)
	}
	return cmp.Or(asked, highest), nil
}

// grantExpiry returns when a new token expires. parent is nil unless a token creates it.
func grantExpiry(v *state.View, caller *apiv1.Principal, parent *apiv1.ServiceToken, askedS uint32) (*timestamppb.Timestamp, *apiv1.ErrorDetail) {
	limitS := uint32(maxTokenLifetimeS)
	if !access.IsAdmin(v, caller) {
		limitS = min(limitS, cmp.Or(v.Settings().GetMaxUserTokenLifetimeS(), defaultUserTokenLimitS))
	}
	if askedS > limitS {
		return nil, txn.Refuse("TOKEN_INVALID", "lifetime_s", "user %s may create tokens that last at most %s; ask for less", caller.Name, txn.FormatDuration(limitS))
	}
	lifetimeS := cmp.Or(askedS, min(defaultTokenLifetimeS, limitS))
	expiry := &timestamppb.Timestamp{Seconds: v.Now().Seconds + int64(lifetimeS), Nanos: v.Now().Nanos}
	switch {
	case parent == nil || !records.Later(expiry, parent.ExpireTime):
		return expiry, nil
	case askedS == 0:
		return parent.ExpireTime, nil
	}
	return nil, txn.Refuse("PERMISSION_DENIED", "lifetime_s", "token %s expires at %s, and cannot create a token that lasts longer", parent.Id, access.FormatExpiry(parent))
}

// reserveTokenSlot refuses a new token whose name is taken or that exceeds a bound. Otherwise it forgets tokens that expired long
// ago and, where a bound is reached, all that have ended.
func reserveTokenSlot(tx txn.Tx, token *apiv1.ServiceToken) *apiv1.ErrorDetail {
	v := tx.View()
	var ended []*apiv1.ServiceToken
	var live, liveOfUser, storedOfUser int
	for entry := range v.Entries(state.EntryToken) {
		other := entry.GetServiceToken()
		if other.Console != nil { // reserveConsoleSlot bounds those
			continue
		}
		sameUser := other.Uid == token.Uid
		if sameUser {
			storedOfUser++
		}
		otherState := access.StateOfToken(v, other, tx.Now())
		if otherState == apiv1.TokenState_TOKEN_STATE_EXPIRED || otherState == apiv1.TokenState_TOKEN_STATE_REVOKED {
			ended = append(ended, other)
			continue
		}
		live++
		if sameUser {
			liveOfUser++
		}
		if sameUser && otherState == tokenValid && token.Name != "" && other.Name == token.Name {
			return txn.Refuse("TOKEN_NAME_TAKEN", access.TokenSubject(other.Id), "user %s has a valid token named %s; revoke it, or choose another name", token.User, token.Name)
		}
	}
	switch {
	case liveOfUser >= MaxTokensPerUser:
		return txn.Refuse("TOKENS_TOO_MANY", "user "+token.User, "user %s has %d tokens, which is the limit; revoke some with `muster token revoke`", token.User, liveOfUser)
	case live >= maxTokens && !access.IsAdmin(v, tx.Caller()):
		return txn.Refuse("TOKENS_TOO_MANY", "tokens", "the cluster has %d tokens, which is the limit; ask an admin to revoke some", live)
	}
	for _, other := range ended {
		isOld := other.ExpireTime.Seconds+endedTokenRetentionS < tx.Now().Seconds
		userIsFull := other.Uid == token.Uid && storedOfUser >= MaxTokensPerUser
		if isOld || userIsFull || live+len(ended) >= maxTokens {
			tx.State.RemoveEntry(state.EntryToken.Key(other.Id))
		}
	}
	return nil
}

// MaySeeToken reports whether a caller may list a token.
func MaySeeToken(v *state.View, caller *apiv1.Principal, token *apiv1.ServiceToken) bool {
	return token.Uid == caller.Uid || access.IsAdmin(v, caller)
}

func revokeToken(tx txn.Tx, id string) *apiv1.ErrorDetail {
	v, caller := tx.View(), tx.Caller()
	token := access.ServiceToken(v, id)
	if token == nil || !MaySeeToken(v, caller, token) {
		return txn.Refuse("TOKEN_UNKNOWN", "token", "user %s has no token with the id %.40q; `muster token list` shows the ids", caller.Name, id)
	}
	if caller.TokenId != "" && !access.IsAdmin(v, caller) && !slices.Contains(tokenAncestry(v, id), caller.TokenId) {
		return txn.Refuse("PERMISSION_DENIED", access.TokenSubject(id),
			"token %s may revoke only itself and the tokens that it created; revoke token %s on a host of the cluster", caller.TokenId, id)
	}
	if token.RevokeTime == nil {
		revoked := proto.CloneOf(token)
		revoked.RevokeTime = tx.Now()
		putToken(tx, revoked)
	}
	return nil
}

func reinstateTokens(tx txn.Tx, r *apiv1.ReinstateTokensRequest) *apiv1.ErrorDetail {
	v, ids := tx.View(), r.Ids
	if refusal := access.RequireAdmin(v, tx.Caller(), "reinstate tokens"); refusal != nil {
		return refusal
	}
	if count := len(ids) + len(r.JoinTokenIds); count == 0 || count > maxReinstatedTokens {
		return txn.Refuse("TOKEN_INVALID", "ids", "name 1 to %d tokens to reinstate", maxReinstatedTokens)
	}
	for _, id := range ids {
		if access.StateOfToken(v, access.ServiceToken(v, id), tx.Now()) != apiv1.TokenState_TOKEN_STATE_SUSPENDED {
			return txn.Refuse("TOKEN_INVALID", "ids", "%.40q is not the id of a suspended token; see `muster token list`", id)
		}
	}
	if refusal := reinstateJoinTokens(tx, r.JoinTokenIds); refusal != nil {
		return refusal
	}
	for _, id := range ids {
		reinstated := proto.CloneOf(access.ServiceToken(v, id))
		reinstated.Incarnation = v.Incarnation()
		putToken(tx, reinstated)
	}
	return nil
}
