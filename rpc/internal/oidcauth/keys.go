package oidcauth

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"

	"github.com/muster-hpc/muster/ops/pki/oidcclient"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// oidc.RemoteKeySet is not used: it asks the issuer for every bad signature, and keeps a withdrawn key until then.

const (
	// fetchTimeout is how long a caller waits for an issuer that is silent.
	fetchTimeout = 5 * time.Second
	// retryInterval is the least time between two fetches, which anyone can trigger. A new key is unknown for at most this long.
	retryInterval = 5 * time.Second
	// keyLifetime is how long a key that the issuer has withdrawn is still accepted.
	keyLifetime = 10 * time.Minute
)

// algorithms are the asymmetric ones. With a shared secret or "none", the public key set would let anybody sign.
var algorithms = []string{
	oidc.RS256, oidc.RS384, oidc.RS512, oidc.ES256, oidc.ES384, oidc.ES512, oidc.PS256, oidc.PS384, oidc.PS512, oidc.EdDSA,
}

// issuerKeys has the signing keys of one issuer.
type issuerKeys struct {
	settings *apiv1.OidcSettings
	now      func() time.Time
	// turn is held during a fetch.
	turn   chan struct{}
	latest atomic.Pointer[fetchResult]
}

// fetchResult is immutable. After a failed fetch it has the keys of the last good one.
type fetchResult struct {
	keys oidc.StaticKeySet
	time time.Time
	err  error
}

func newIssuerKeys(settings *apiv1.OidcSettings, now func() time.Time) *issuerKeys {
	if now == nil {
		now = time.Now
	}
	k := &issuerKeys{settings: settings, now: now, turn: make(chan struct{}, 1)}
	k.latest.Store(&fetchResult{})
	return k
}

// verify returns the payload of a token that one of the issuer's keys has signed.
func (k *issuerKeys) verify(ctx context.Context, token string) ([]byte, error) {
	known := k.latest.Load()
	payload, err := known.keys.VerifySignature(ctx, token)
	if err == nil && k.now().Sub(known.time) < keyLifetime {
		return payload, nil
	}
	if known, err = k.refresh(ctx); err != nil {
		return nil, err
	}
	payload, err = known.keys.VerifySignature(ctx, token)
	if err != nil && known.err != nil {
		return nil, fmt.Errorf("%w: %s: %.300s", ErrUnavailable, k.settings.Issuer, known.err.Error())
	}
	return payload, err
}

// refresh fetches the keys unless that was tried a moment ago.
func (k *issuerKeys) refresh(ctx context.Context) (*fetchResult, error) {
	select {
	case k.turn <- struct{}{}:
		defer func() { <-k.turn }()
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: %s: %w", ErrUnavailable, k.settings.Issuer, ctx.Err())
	}
	last := k.latest.Load()
	if k.now().Sub(last.time) < retryInterval {
		return last, nil
	}
	// Other callers get this result too, so the first one's leaving must not end the fetch.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), fetchTimeout)
	defer cancel()
	keys, err := k.fetch(ctx)
	if err != nil {
		keys = last.keys
	}
	result := &fetchResult{keys: keys, time: k.now(), err: err}
	k.latest.Store(result)
	return result, nil
}

func (k *issuerKeys) fetch(ctx context.Context) (keys oidc.StaticKeySet, err error) {
	client, err := oidcclient.New(k.settings.CaPem)
	if err != nil {
		return keys, err
	}
	provider, err := oidc.NewProvider(oidc.ClientContext(ctx, client), k.settings.Issuer)
	if err != nil {
		return keys, err
	}
	var discovery struct {
		KeysURL string `json:"jwks_uri"`
	}
	if err := provider.Claims(&discovery); err != nil {
		return keys, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, discovery.KeysURL, nil)
	if err != nil {
		return keys, err
	}
	response, err := client.Do(request)
	if err != nil {
		return keys, err
	}
	defer response.Body.Close()
	var document struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.NewDecoder(response.Body).Decode(&document); err != nil {
		return keys, fmt.Errorf("read %s: %w", discovery.KeysURL, err)
	}
	for _, encoded := range document.Keys {
		var key jose.JSONWebKey
		// RFC 7517, section 5: keys that are not understood are skipped.
		if json.Unmarshal(encoded, &key) == nil && key.IsPublic() && key.Use != "enc" {
			keys.PublicKeys = append(keys.PublicKeys, key.Key)
		}
	}
	if len(keys.PublicKeys) == 0 {
		return keys, fmt.Errorf("%s lists no signing key", discovery.KeysURL)
	}
	return keys, nil
}
