package hostrun

import (
	"context"
	"errors"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/ops/pki/enroll"
	"github.com/muster-hpc/muster/rpc/errdetail"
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
		Role: enroll.Login, Controllers: r.settings.Controllers, CAPin: pin, Secret: loginSeed.tokenSecret(enroll.Login, now), Expires: now.Add(day),
	}}
	for _, purpose := range loginKeyPurposes {
		if request.AgentKey, err = loginSeed.deriveKey(purpose, r.settings.Name); err != nil {
			return finalError{err}
		}
		_, err = enroll.Join(ctx, request)
		if reason := errdetail.Reason(err); reason != "HOST_KEY_REVOKED" && reason != "HOST_NAME_TAKEN" {
			break
		}
	}
	if errdetail.Reason(err) == "JOIN_TOKEN_UNKNOWN" {
		return errors.New("the controllers are still starting, or have another " + loginSeedFile + " than this host")
	}
	return err
}
