package serve

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/nss"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"
)

// Bounds of the token cache.
const (
	// tokenReuse is how long a user gets the same tokens. That spares the agent two signatures and a name lookup for each command,
	// and the controller two verifications. It is also how long a changed login name goes unnoticed.
	tokenReuse = time.Minute
	// maxCachedUsers is the size at which the cache is emptied.
	maxCachedUsers = 1024
)

// userTokens are the tokens of one user.
type userTokens struct {
	forControllers, forAgents string
	// issued has no monotonic reading: a token from before a correction of the clock must not be used again.
	issued, expires time.Time
	signedBy        *x509.Certificate
	// caPEM are the CAs that the host trusts now.
	caPEM []byte
}

type userKey struct {
	uid, gid uint32
	origin   apiv1.CredentialOrigin
}

// tokenIssuer signs tokens for local users. Safe for concurrent use.
type tokenIssuer struct {
	node   string
	signer Signer
	log    *slog.Logger
	now    func() time.Time

	mu     sync.Mutex
	recent map[userKey]userTokens
}

func newTokenIssuer(node string, signer Signer, log *slog.Logger) *tokenIssuer {
	return &tokenIssuer{node: node, signer: signer, log: log, now: clustertime.Now, recent: map[userKey]userTokens{}}
}

// issue returns tokens for a caller. Errors are refusals.
func (i *tokenIssuer) issue(caller *unix.Ucred, origin apiv1.CredentialOrigin) (userTokens, error) {
	now := i.now().Round(0)
	certificate, caPEM := i.signer()
	if expiry := certificate.Leaf.NotAfter; !now.Before(expiry) { // busy, so that the command waits for the renewal that follows a start
		return userTokens{}, rpc.Refuse(connect.CodeUnavailable, rpc.ReasonBusy, "host "+i.node, fmt.Sprintf(
			"the certificate of this host expired at %s and is not renewed yet; see its agent's log", expiry.Format(time.RFC3339)))
	}
	user := userKey{caller.Uid, caller.Gid, origin}
	tokens, found := i.findRecent(user, certificate.Leaf, now)
	if !found {
		var err error
		tokens, err = i.sign(user, certificate, now)
		if err != nil {
			i.log.Error("a token could not be signed", "uid", user.uid, "err", err)
			return userTokens{}, rpc.Refuse(connect.CodeInternal, rpc.ReasonInternal, "", "the agent could not sign a token: "+err.Error())
		}
		i.remember(user, tokens)
	}
	tokens.caPEM = caPEM
	return tokens, nil
}

func (i *tokenIssuer) findRecent(user userKey, certificate *x509.Certificate, now time.Time) (userTokens, bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	tokens, found := i.recent[user]
	age := now.Sub(tokens.issued)
	return tokens, found && age >= 0 && age < tokenReuse && tokens.signedBy.Equal(certificate)
}

func (i *tokenIssuer) remember(user userKey, tokens userTokens) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if len(i.recent) >= maxCachedUsers {
		clear(i.recent)
	}
	i.recent[user] = tokens
}

func (i *tokenIssuer) sign(user userKey, certificate tls.Certificate, now time.Time) (tokens userTokens, err error) {
	lifetime := min(rpc.TokenLifetime, certificate.Leaf.NotAfter.Sub(now)) // a token ends with the certificate that signs it
	tokens = userTokens{issued: now, expires: now.Add(lifetime), signedBy: certificate.Leaf}
	token := &nodev1.UserToken{
		Uid:      user.uid,
		Gid:      user.gid,
		User:     loginName(user.uid),
		Node:     i.node,
		Issued:   timestamppb.New(tokens.issued),
		Expires:  timestamppb.New(tokens.expires),
		Audience: nodev1.TokenAudience_TOKEN_AUDIENCE_CONTROLLERS,
		Origin:   user.origin,
	}
	tokens.forControllers, err = rpc.SignToken(token, certificate)
	if err != nil {
		return userTokens{}, err
	}
	token.Audience = nodev1.TokenAudience_TOKEN_AUDIENCE_AGENTS
	tokens.forAgents, err = rpc.SignToken(token, certificate)
	return tokens, err
}

// loginName returns the login name, or the number of a user whom the node cannot resolve. A failed lookup refuses no token:
// commands in running jobs must work during a directory outage.
func loginName(uid uint32) string {
	if user, err := nss.System.UserByID(uid); err == nil {
		return user.Name
	}
	return strconv.FormatUint(uint64(uid), 10)
}
