package hostrun

import (
	"context"
	"crypto/sha256"
	"path/filepath"
	"slices"
	"time"

	"github.com/muster-hpc/muster/ops/host/hostlayout"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/ops/pki/enroll"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// Join tokens expire, so hosts and controllers derive one for each day from a role's seed.
const (
	day = 24 * time.Hour
	// tokenLifetime covers the day before the token's own, that day, and clocks that disagree.
	tokenLifetime = 3 * day
	// tokenInterval is how often a controller checks that today's and tomorrow's tokens exist.
	tokenInterval = time.Hour
)

func (s seed) tokenSecret(role enroll.Role, date time.Time) []byte {
	return s.derive(enroll.RoleName(role)+"-token", date.UTC().Format(time.DateOnly))
}

// DeriveNodeToken returns today's token for compute nodes, which controllers with the same node seed accept.
func DeriveNodeToken(secretsDir string, controllers []string) (enroll.Token, error) {
	if err := controllerList(controllers).check(); err != nil {
		return enroll.Token{}, err
	}
	nodeSeed, err := readSeed(secretsDir, nodeSeedFile)
	if err != nil {
		return enroll.Token{}, err
	}
	pin, err := readCAPin(secretsDir)
	now := time.Now()
	return enroll.Token{
		Role: enroll.Node, Controllers: controllerList(controllers).addresses(hostlayout.APIPort), CAPin: pin,
		Secret: nodeSeed.tokenSecret(enroll.Node, now), Expires: now.Add(day),
	}, err
}

// keepNodeTokens does nothing without a node seed, which is optional.
func (c *controllerHost) keepNodeTokens(ctx context.Context) {
	if !exists(filepath.Join(c.options.SecretsDir, nodeSeedFile)) {
		return
	}
	nodeSeed, err := readSeed(c.options.SecretsDir, nodeSeedFile)
	if err != nil {
		c.log.Error("no node can join with the node seed", "err", err)
		return
	}
	c.keepTokens(ctx, enroll.Node, nodeSeed)
}

// keepTokens runs on every controller until ctx ends.
func (c *controllerHost) keepTokens(ctx context.Context, role enroll.Role, from seed) {
	for {
		err := c.retry(ctx, "create the join tokens of the role "+enroll.RoleName(role), func(ctx context.Context) error { return c.createTokens(ctx, role, from) })
		if err != nil || !wake.Sleep(ctx, tokenInterval) {
			return
		}
	}
}

// createTokens leaves a token that an operator has revoked as it is. It reinstates one that a restore has suspended: the seed decides
// who may join, and a seed that was replaced gives other tokens.
func (c *controllerHost) createTokens(ctx context.Context, role enroll.Role, from seed) error {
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
		token := enroll.Token{Secret: from.tokenSecret(role, date)}
		i := slices.IndexFunc(known.Tokens, func(other *apiv1.JoinToken) bool { return other.Id == token.ID() })
		switch {
		case i < 0:
			hash := sha256.Sum256(token.Secret)
			_, err = api.Hosts().CreateJoinToken(ctx, &apiv1.CreateJoinTokenRequest{
				RequestId: client.NewRequestID(), SecretSha256: hash[:], Role: role, LifetimeS: uint32(tokenLifetime.Seconds()),
			})
		case known.Tokens[i].Suspended && !known.Tokens[i].Revoked:
			err = c.reinstateToken(ctx, token.ID())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *controllerHost) reinstateToken(ctx context.Context, id string) error {
	api, err := c.openAsAdmin(ctx)
	if err != nil {
		return err
	}
	defer api.Close()
	_, err = api.Tokens().ReinstateTokens(ctx, &apiv1.ReinstateTokensRequest{RequestId: client.NewRequestID(), JoinTokenIds: []string{id}})
	return err
}
