package identity

import (
	"crypto/sha256"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// The links and logins of the web console are tokens with a ConsoleGrant, so they share the ceilings, the expiry and the
// revocation of service tokens. Redeeming a link replaces it by a login with the same rights.

// Bounds of links and logins; see docs/limits.md.
const (
	// consoleLinkLifetimeS is enough to paste a link, and makes one that is left in a terminal's history useless.
	consoleLinkLifetimeS = 60
	// MaxConsoleLoginS ends a login that a long-lived service token made after a working day.
	MaxConsoleLoginS = 12 * 60 * 60
	// MaxConsoleGrantsPerUser is where a user's new link displaces that user's oldest link or login.
	MaxConsoleGrantsPerUser = 100
	// maxConsoleGrants bounds what each creation scans. Admins may exceed it, so that users cannot lock them out.
	maxConsoleGrants = 10_000
)

// No service token can have these names.
const (
	consoleLinkName  = "(console-link)"
	consoleLoginName = "(console-login)"
)

func createConsoleLink(tx txn.Tx, c *logv1.ChangeTokens) *apiv1.ErrorDetail {
	v, caller, request := tx.View(), tx.Caller(), c.GetCreateLink()
	id, refusal := checkNewSecret(v, request.SecretSha256)
	if refusal != nil {
		return refusal
	}
	link := &apiv1.ServiceToken{
		Id: id, Name: consoleLinkName, SecretSha256: request.SecretSha256,
		User: caller.Name, Uid: caller.Uid, Gid: caller.Gid, Role: access.RoleOf(v, caller), Accounts: caller.Accounts,
		CreateTime: tx.Now(), Incarnation: v.Incarnation(), UserResolved: c.UserResolves,
		Console: &apiv1.ConsoleGrant{LinkExpireTime: secondsFromNow(tx.View(), consoleLinkLifetimeS)},
	}
	parent := setCreator(v, link, caller, c.Origin)
	if refusal := checkLinkCreator(caller, parent, link.Origin); refusal != nil {
		return refusal
	}
	if request.ReadOnly {
		link.Role = apiv1.Role_ROLE_READ_ONLY
	}
	if caller.OidcSubject != "" {
		link.Console.OidcSubject = caller.OidcSubject
		link.Console.OidcSettingsSha256 = access.HashOidcSettings(v)
	}
	link.ExpireTime = c.CredentialExpireTime
	if parent != nil {
		link.ExpireTime = parent.ExpireTime
	}
	if link.ExpireTime.CheckValid() != nil || !records.Later(link.ExpireTime, tx.Now()) {
		return txn.Refuse("TOKEN_EXPIRED", "user "+caller.Name, "the token of user %s has expired; repeat the request with a new one", caller.Name)
	}
	if limit := secondsFromNow(tx.View(), MaxConsoleLoginS); records.Later(link.ExpireTime, limit) {
		link.ExpireTime = limit
	}
	if refusal := reserveConsoleSlot(tx, caller); refusal != nil {
		return refusal
	}
	putToken(tx, link)
	return nil
}

func secondsFromNow(v *state.View, seconds int64) *timestamppb.Timestamp {
	return &timestamppb.Timestamp{Seconds: v.Now().Seconds + seconds, Nanos: v.Now().Nanos}
}

// checkNewSecret returns the id of the token whose text has a hash.
func checkNewSecret(v *state.View, hash []byte) (string, *apiv1.ErrorDetail) {
	if len(hash) != sha256.Size {
		return "", txn.Refuse("TOKEN_INVALID", "secret_sha256", "a link or login needs the SHA-256 of its secret")
	}
	id := access.ServiceTokenID([sha256.Size]byte(hash))
	if access.ServiceToken(v, id) != nil {
		return "", txn.Refuse("TOKEN_INVALID", "secret_sha256", "token %s exists already; use a new secret", id)
	}
	return id, nil
}

// checkLinkCreator accepts only credentials that are known not to come from a job. parent is nil unless a token calls.
func checkLinkCreator(caller *apiv1.Principal, parent *apiv1.ServiceToken, origin apiv1.CredentialOrigin) *apiv1.ErrorDetail {
	const remedy = "run `muster console` outside a job, on a host of the cluster"
	subject := "user " + caller.Name
	isFromJob := origin == apiv1.CredentialOrigin_CREDENTIAL_ORIGIN_JOB
	switch {
	case parent.GetConsole() != nil:
		return txn.Refuse("PERMISSION_DENIED", subject, "a console login cannot create a link; "+remedy)
	case caller.OidcSubject != "" || origin == apiv1.CredentialOrigin_CREDENTIAL_ORIGIN_USER:
		return nil
	case parent != nil && isFromJob:
		return txn.Refuse("PERMISSION_DENIED", subject, "token %s was created by a job, and cannot create a console link; "+remedy, parent.Id)
	case parent != nil:
		return txn.Refuse("PERMISSION_DENIED", subject,
			"token %s may have been created by a job, and cannot create a console link; upgrade the agent of host %s, and create a new token", parent.Id, parent.Host)
	case isFromJob:
		return txn.Refuse("PERMISSION_DENIED", subject, "a job cannot create a console link; "+remedy)
	}
	return txn.Refuse("PERMISSION_DENIED", subject,
		"the agent of host %s cannot tell whether the command runs in a job; upgrade that agent, or run `muster console` on another host", caller.VouchedBy)
}

// reserveConsoleSlot makes room for a link. It forgets the links and logins that have ended, and the oldest of a user who is at
// the bound: a refusal would lock out a user who has closed browsers without logging out.
func reserveConsoleSlot(tx txn.Tx, caller *apiv1.Principal) *apiv1.ErrorDetail {
	v := tx.View()
	var unwanted []*apiv1.ServiceToken
	var oldestOfUser *apiv1.ServiceToken
	var live, liveOfUser int
	for entry := range v.Entries(state.EntryToken) {
		token := entry.GetServiceToken()
		if token.Console == nil {
			continue
		}
		if access.StateOfToken(v, token, tx.Now()) != tokenValid {
			unwanted = append(unwanted, token)
			continue
		}
		live++
		if token.Uid != caller.Uid {
			continue
		}
		liveOfUser++
		if oldestOfUser == nil || records.Later(oldestOfUser.CreateTime, token.CreateTime) {
			oldestOfUser = token
		}
	}
	if liveOfUser >= MaxConsoleGrantsPerUser {
		unwanted = append(unwanted, oldestOfUser)
	} else if live >= maxConsoleGrants && !access.IsAdmin(v, caller) {
		return txn.Refuse("TOKENS_TOO_MANY", "tokens", "the cluster has %d console logins, which is the limit; try again later, or ask an admin to revoke some", live)
	}
	for _, token := range unwanted {
		tx.State.RemoveEntry(state.EntryToken.Key(token.Id))
	}
	return nil
}

// redeemConsoleLink replaces the link that is the command's principal by a login.
func redeemConsoleLink(tx txn.Tx, loginHash []byte) *apiv1.ErrorDetail {
	v := tx.View()
	link := access.ServiceToken(v, tx.Caller().TokenId)
	if !access.IsConsoleLink(link) || access.StateOfToken(v, link, tx.Now()) != tokenValid {
		return RefuseConsoleLink()
	}
	id, refusal := checkNewSecret(v, loginHash)
	if refusal != nil {
		return refusal
	}
	login := proto.CloneOf(link)
	login.Id, login.Name, login.SecretSha256 = id, consoleLoginName, loginHash
	login.Console.LinkExpireTime = nil
	tx.State.RemoveEntry(state.EntryToken.Key(link.Id))
	putToken(tx, login)
	return nil
}

// RefuseConsoleLink returns the refusal of a link that is unknown, used or expired.
func RefuseConsoleLink() *apiv1.ErrorDetail {
	return txn.Refuse("UNAUTHENTICATED", "link", "the link has been used, has expired, or is not from this cluster; run `muster console` for a new one")
}
