package identity

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// MaxJoinTokens bounds the stored tokens. One token admits any number of hosts, so a site needs few.
	MaxJoinTokens = 1000
	// defaultJoinTokenLifetimeS covers a working day of installing.
	defaultJoinTokenLifetimeS = 24 * 60 * 60
	// maxJoinTokenLifetimeS allows a token in a machine image, and still ends a forgotten one.
	maxJoinTokenLifetimeS = 366 * 24 * 60 * 60
	// expiredJoinTokenRetentionS is how long an expired token is kept, so that a refusal can say why.
	expiredJoinTokenRetentionS = 7 * 24 * 60 * 60
	// joinTokenIDBytes of the secret's hash make the id.
	joinTokenIDBytes = 6
)

// JoinTokenID returns the id of the token whose secret has this hash.
func JoinTokenID(secretHash [sha256.Size]byte) string {
	return hex.EncodeToString(secretHash[:joinTokenIDBytes])
}

// JoinToken returns the join token with this id, or nil.
func JoinToken(v *state.View, id string) *apiv1.JoinToken {
	return v.Entry(state.EntryJoinToken.Key(id)).GetJoinToken()
}

// CheckJoinToken says why a token does not admit a host in a role at a time. A nil token is an unknown one.
func CheckJoinToken(token *apiv1.JoinToken, role apiv1.HostRole, now *timestamppb.Timestamp) *apiv1.ErrorDetail {
	const remedy = "create a new one with `muster join-token create`"
	subject := "join token " + token.GetId()
	switch {
	case token == nil:
		return txn.Refuse("JOIN_TOKEN_UNKNOWN", "join token", "the cluster does not know this join token; "+remedy)
	case token.Revoked:
		return txn.Refuse("JOIN_TOKEN_REVOKED", subject, "join token %s was revoked; "+remedy, token.Id)
	case !records.Later(token.ExpireTime, now):
		return txn.Refuse("JOIN_TOKEN_EXPIRED", subject, "join token %s expired at %s; "+remedy,
			token.Id, token.ExpireTime.AsTime().Format(time.RFC3339))
	case token.Suspended:
		return txn.Refuse("JOIN_TOKEN_SUSPENDED", subject, "join token %s is suspended, because the cluster was restored and may have lost "+
			"its revocation; run `muster join-token reinstate %[1]s`, or "+remedy, token.Id)
	case token.Role != role:
		return txn.Refuse("JOIN_TOKEN_WRONG_ROLE", subject,
			"join token %s admits a %s, not a %s; create one for that role with `muster join-token create --role`",
			token.Id, describeRole(token.Role), describeRole(role))
	}
	return nil
}

func putJoinToken(tx txn.Tx, token *apiv1.JoinToken) {
	tx.State.PutEntry(&logv1.Entry{Key: state.EntryJoinToken.Key(token.Id), Revision: tx.Revision, Item: &logv1.Entry_JoinToken{JoinToken: token}})
}

// ChangeJoinToken creates or revokes a join token.
func ChangeJoinToken(tx txn.Tx, c *logv1.ChangeJoinToken) *logv1.Result {
	if create := c.GetCreate(); create != nil {
		return &logv1.Result{Refusal: createJoinToken(tx, create)}
	}
	token := JoinToken(tx.View(), c.GetRevoke())
	if token == nil {
		return txn.Refused(txn.Refuse("JOIN_TOKEN_UNKNOWN", "join token",
			"there is no join token with the id %.40q; `muster join-token list` shows the ids", c.GetRevoke()))
	}
	revoked := proto.CloneOf(token)
	revoked.Revoked = true
	putJoinToken(tx, revoked)
	return &logv1.Result{}
}

// reinstateJoinTokens lets suspended tokens admit hosts again, all or none.
func reinstateJoinTokens(tx txn.Tx, ids []string) *apiv1.ErrorDetail {
	for _, id := range ids {
		if token := JoinToken(tx.View(), id); !token.GetSuspended() || token.Revoked {
			return txn.Refuse("JOIN_TOKEN_INVALID", "join_token_ids", "%.40q is not the id of a suspended join token; see `muster join-token list`", id)
		}
	}
	for _, id := range ids {
		reinstated := proto.CloneOf(JoinToken(tx.View(), id))
		reinstated.Suspended = false
		putJoinToken(tx, reinstated)
	}
	return nil
}

func createJoinToken(tx txn.Tx, r *apiv1.CreateJoinTokenRequest) *apiv1.ErrorDetail {
	lifetime := cmp.Or(r.LifetimeS, defaultJoinTokenLifetimeS)
	switch {
	case len(r.SecretSha256) != sha256.Size:
		return txn.Refuse("JOIN_TOKEN_INVALID", "secret_sha256", "a join token needs the SHA-256 of its secret")
	case r.Role != roleNode && r.Role != roleLogin && r.Role != roleController:
		return txn.Refuse("JOIN_TOKEN_INVALID", "role", "a join token needs a role: node, login or controller")
	case lifetime > maxJoinTokenLifetimeS:
		return txn.Refuse("JOIN_TOKEN_INVALID", "lifetime_s", "a join token lasts at most %d days", maxJoinTokenLifetimeS/(24*60*60))
	}
	id := JoinTokenID([sha256.Size]byte(r.SecretSha256))
	if JoinToken(tx.View(), id) != nil {
		return txn.Refuse("JOIN_TOKEN_INVALID", "secret_sha256", "join token %s exists already; use a new secret", id)
	}
	if pruneJoinTokens(tx) >= MaxJoinTokens {
		return txn.Refuse("JOIN_TOKENS_TOO_MANY", "join token",
			"%d join tokens are valid, which is the limit; revoke some with `muster join-token revoke`", MaxJoinTokens)
	}
	putJoinToken(tx, &apiv1.JoinToken{
		Id:           id,
		SecretSha256: r.SecretSha256,
		Role:         r.Role,
		Trusted:      r.Trusted || r.Role == roleController,
		CreateTime:   tx.Now(),
		ExpireTime:   &timestamppb.Timestamp{Seconds: tx.Now().Seconds + int64(lifetime), Nanos: tx.Now().Nanos},
		Creator:      tx.Caller().Name,
	})
	return nil
}

// pruneJoinTokens forgets tokens that expired long ago and, if the table is full, all that admit no host. It returns how many remain.
func pruneJoinTokens(tx txn.Tx) int {
	var old, unusable []string
	count := 0
	for entry := range tx.State.Entries(state.EntryJoinToken) {
		token := entry.GetJoinToken()
		if token.Node != "" { // A pool's token ends with its request.
			continue
		}
		count++
		if token.ExpireTime.GetSeconds()+expiredJoinTokenRetentionS < tx.Now().Seconds {
			old = append(old, entry.Key)
		}
		if token.Revoked || !records.Later(token.ExpireTime, tx.Now()) {
			unusable = append(unusable, entry.Key)
		}
	}
	forget := old
	if count >= MaxJoinTokens {
		forget = unusable
	}
	for _, key := range forget {
		tx.State.RemoveEntry(key)
	}
	return count - len(forget)
}
