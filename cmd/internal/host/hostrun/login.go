package hostrun

import (
	"context"
	"crypto/sha256"
	"errors"
	"slices"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/ops/enroll"
	"github.com/muster-hpc/muster/ops/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

// Join tokens expire, so login hosts and controllers derive one for each day from the login seed.
const (
	day = 24 * time.Hour
	// loginTokenLifetime covers the day before the token's own, that day, and clocks that disagree.
	loginTokenLifetime = 3 * day
	// loginTokenInterval is how often a controller checks that today's and tomorrow's tokens exist.
	loginTokenInterval = time.Hour
)

// loginKeyPurposes name the two keys of a login host. The cluster refuses the key with which a host was removed, so a host that
// comes back after `muster hosts remove` uses the other one.
var loginKeyPurposes = []string{"login-key-1", "login-key-2"}

// LoginOptions describe a login host.
type LoginOptions struct {
	Options
	// Controllers are the controllers' DNS names, each with an optional port.
	Controllers []string
	// SecretsDir has the CA's certificate and the login seed.
	SecretsDir string
}

// RunLogin runs the agent of an untrusted login host until ctx ends or the agent exits.
func RunLogin(ctx context.Context, host *hostctl.Host, o LoginOptions) error {
	return run(ctx, host, o.Options, func(ctx context.Context, r *runner) error {
		list := controllerList(o.Controllers)
		if err := list.check(); err != nil {
			return err
		}
		r.settings.Login, r.settings.Controllers = true, list.addresses(r.settings.APIPort)
		_, err := r.startAgent(ctx, func(ctx context.Context, tlsDir string) error { return r.joinAsLogin(ctx, o.SecretsDir, tlsDir) })
		if err != nil {
			return err
		}
		<-ctx.Done()
		return nil
	})
}

// joinAsLogin reads the secrets at each attempt, so a host that waits picks up corrected ones.
func (r *runner) joinAsLogin(ctx context.Context, secretsDir, tlsDir string) error {
	loginSeed, err := readSeed(secretsDir, loginSeedFile)
	if err != nil {
		return finalError{err}
	}
	pin, err := readCAPin(secretsDir)
	if err != nil {
		return finalError{err}
	}
	now := time.Now()
	request := enroll.Request{Name: r.settings.Name, AgentTLSDir: tlsDir, Token: enroll.Token{
		Role: enroll.Login, Controllers: r.settings.Controllers, CAPin: pin, Secret: loginTokenSecret(loginSeed, now), Expires: now.Add(day),
	}}
	for _, purpose := range loginKeyPurposes {
		if request.AgentKey, err = loginSeed.deriveKey(purpose, r.settings.Name); err != nil {
			return finalError{err}
		}
		_, err = enroll.Join(ctx, request)
		if reason := rpc.Reason(err); reason != "HOST_KEY_REVOKED" && reason != "HOST_NAME_TAKEN" {
			break
		}
	}
	if rpc.Reason(err) == "JOIN_TOKEN_UNKNOWN" {
		return errors.New("the controllers are still starting, or have another " + loginSeedFile + " than this host")
	}
	return err
}

func loginTokenSecret(loginSeed seed, date time.Time) []byte {
	return loginSeed.derive("login-token", date.UTC().Format(time.DateOnly))
}

// keepLoginTokens runs on every controller until ctx ends.
func (c *controllerHost) keepLoginTokens(ctx context.Context, loginSeed seed) {
	for {
		err := c.retry(ctx, "create the join tokens of login hosts", func(ctx context.Context) error { return c.createLoginTokens(ctx, loginSeed) })
		if err != nil || !wake.Sleep(ctx, loginTokenInterval) {
			return
		}
	}
}

// createLoginTokens leaves a token that an operator has revoked as it is.
func (c *controllerHost) createLoginTokens(ctx context.Context, loginSeed seed) error {
	api, err := enroll.DialAsController(c.controller.LocalAddress(), c.controller.TLSDir())
	if err != nil {
		return err
	}
	defer api.Close()
	known, err := api.Hosts().ListJoinTokens(ctx, &apiv1.ListJoinTokensRequest{})
	if err != nil {
		return err
	}
	now := time.Now()
	for _, date := range []time.Time{now, now.Add(day)} {
		token := enroll.Token{Secret: loginTokenSecret(loginSeed, date)}
		if slices.ContainsFunc(known.Tokens, func(other *apiv1.JoinToken) bool { return other.Id == token.ID() }) {
			continue
		}
		hash := sha256.Sum256(token.Secret)
		_, err := api.Hosts().CreateJoinToken(ctx, &apiv1.CreateJoinTokenRequest{
			RequestId: client.NewRequestID(), SecretSha256: hash[:], Role: enroll.Login, LifetimeS: uint32(loginTokenLifetime.Seconds()),
		})
		if err != nil {
			return err
		}
	}
	return nil
}
