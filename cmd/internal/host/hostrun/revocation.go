package hostrun

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/host/hostsetup"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/ops/pki/enroll"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// spareKeyPurposes name further keys of a controller. The cluster refuses the keys with which a host was last removed, so two suffice.
var spareKeyPurposes = []string{"spare-1", "spare-2"}

var errKeyRevoked = errors.New("the cluster has revoked this controller's key")

// watchForRevocation ends the run with errKeyRevoked if the cluster refuses the key of a controller that has yet to join, as it
// does after a recovery or restore.
func (c *controllerHost) watchForRevocation(ctx context.Context) {
	isRevokedAt := func(address string) bool {
		api, err := enroll.DialAsController(address, c.controller.TLSDir())
		if err != nil {
			return false // the controller reports unusable certificates
		}
		defer api.Close()
		asking, cancel := context.WithTimeout(ctx, checkTimeout)
		defer cancel()
		_, err = api.EnrollmentAt(address).GetAuthority(asking, &apiv1.GetAuthorityRequest{})
		return errdetail.Reason(err) == rpc.ReasonHostRemoved
	}
	for !hostsetup.HasJoinedCluster(c.controller) {
		if slices.ContainsFunc(c.settings.Controllers, isRevokedAt) {
			c.log.Info("the cluster has revoked this controller's key; registering the host again")
			c.fail(errKeyRevoked)
			return
		}
		if !wake.Sleep(ctx, checkInterval) {
			return
		}
	}
}

// enrollAgain registers the host with spare keys. The name of a removed host is admitted only with a join token.
func (c *controllerHost) enrollAgain(ctx context.Context) error {
	keys, err := readSeed(c.options.SecretsDir, controllerSeedFile)
	if err != nil {
		return finalError{err}
	}
	token, err := c.createOwnToken(ctx)
	if err != nil {
		return err
	}
	request := enroll.Request{
		Token: token, Name: c.settings.Name, Addresses: []string{c.settings.Address},
		AgentTLSDir: c.agent.TLSDir(), ControllerTLSDir: c.controller.TLSDir(),
	}
	for _, purpose := range spareKeyPurposes {
		if request.AgentKey, err = keys.deriveKey("agent-"+purpose, c.settings.Name); err != nil {
			return finalError{err}
		}
		if request.ControllerKey, err = keys.deriveKey("controller-"+purpose, c.settings.Name); err != nil {
			return finalError{err}
		}
		_, err = enroll.Join(ctx, request)
		if reason := errdetail.Reason(err); reason != "HOST_KEY_REVOKED" && reason != "HOST_NAME_TAKEN" {
			return err
		}
	}
	return finalError{fmt.Errorf("%w; if controller-seed has changed, run `muster hosts remove %s`", err, c.settings.Name)}
}

// createOwnToken creates a short-lived join token, with a certificate from the CA under a name that the cluster has not removed.
func (c *controllerHost) createOwnToken(ctx context.Context) (enroll.Token, error) {
	ca, err := readCA(c.options.SecretsDir)
	if err != nil {
		return enroll.Token{}, err
	}
	pin, err := readCAPin(c.options.SecretsDir)
	if err != nil {
		return enroll.Token{}, err
	}
	visitor, err := ca.Issue(c.settings.Name+"-rejoin", rpc.RoleController)
	if err != nil {
		return enroll.Token{}, err
	}
	token := enroll.Token{
		Role: enroll.Controller, Controllers: c.settings.Controllers, CAPin: pin, Secret: make([]byte, sha256.Size), Expires: time.Now().Add(attemptTimeout),
	}
	rand.Read(token.Secret)
	hash := sha256.Sum256(token.Secret)
	api := client.OpenDirect(client.Direct{Controllers: token.Controllers, TLS: visitor.ClientTLS(rpc.RoleController, ""), Patient: true})
	_, err = api.Hosts().CreateJoinToken(ctx, &apiv1.CreateJoinTokenRequest{
		RequestId: client.NewRequestID(), SecretSha256: hash[:], Role: token.Role, LifetimeS: uint32(attemptTimeout.Seconds()),
	})
	api.Close()
	return token, err
}
