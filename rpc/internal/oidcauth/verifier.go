package oidcauth

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// maxTokenBytes leaves room for tokens that list many groups.
	maxTokenBytes = 32 << 10
	// maxClaimBytes is OpenID Connect's bound on the subject; login names have the same.
	maxClaimBytes = 255
)

// ErrUnavailable is wrapped by errors that are the issuer's or the settings' fault, not the token's.
var ErrUnavailable = errors.New("the OIDC issuer is unavailable")

// ErrExpired is wrapped by the error for an expired token.
var ErrExpired = errors.New("the OIDC token has expired")

// Identity is what a verified token says.
type Identity struct {
	Subject  string
	Username string
	Expiry   time.Time
}

// Verifier verifies tokens by the settings in force. The zero value is ready, and safe for concurrent use.
type Verifier struct {
	// Now is the clock; nil means time.Now.
	Now func() time.Time

	current atomic.Pointer[issuerKeys]
}

// Verify checks a token's signature, issuer, audience, times and required claims.
func (v *Verifier) Verify(ctx context.Context, settings *apiv1.OidcSettings, token string) (Identity, error) {
	if len(token) > maxTokenBytes {
		return Identity{}, fmt.Errorf("it has %d bytes; the limit is %d", len(token), maxTokenBytes)
	}
	keys := v.keysFor(settings)
	check := &signatureCheck{keys: keys}
	config := &oidc.Config{ClientID: settings.Audience, SupportedSigningAlgs: algorithms, Now: keys.now}
	verified, err := oidc.NewVerifier(settings.Issuer, check, config).Verify(ctx, token)
	if errors.Is(check.err, ErrUnavailable) {
		return Identity{}, check.err
	}
	if expired, ok := errors.AsType[*oidc.TokenExpiredError](err); ok {
		return Identity{}, fmt.Errorf("%w (at %s)", ErrExpired, expired.Expiry.UTC().Format(time.RFC3339))
	}
	if err != nil {
		return Identity{}, err
	}
	return readIdentity(verified, settings)
}

func (v *Verifier) keysFor(settings *apiv1.OidcSettings) *issuerKeys {
	for {
		keys := v.current.Load()
		if keys != nil && (keys.settings == settings || proto.Equal(keys.settings, settings)) {
			return keys
		}
		if fresh := newIssuerKeys(settings, v.Now); v.current.CompareAndSwap(keys, fresh) {
			return fresh
		}
	}
}

// signatureCheck is an oidc.KeySet that keeps its error, which the library turns into text.
type signatureCheck struct {
	keys *issuerKeys
	err  error
}

func (c *signatureCheck) VerifySignature(ctx context.Context, token string) (payload []byte, err error) {
	payload, c.err = c.keys.verify(ctx, token)
	return payload, c.err
}
