package scontrol

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/tokentext"
)

// defaultLifespanS is Slurm's.
const defaultLifespanS = 1800

// token creates a service token without a name, with all rights that its user and the caller share.
func token(ctx context.Context, c *call) error {
	text, err := tokentext.New()
	if err != nil {
		return err
	}
	hash := tokentext.Hash(text)
	request := &apiv1.CreateTokenRequest{RequestId: c.s.RequestID(), SecretSha256: hash[:], LifetimeS: defaultLifespanS}
	for _, word := range c.words {
		key, value, _ := strings.Cut(word, "=")
		switch key = strings.ToLower(key); {
		case key == "username" && value != "":
			request.User = value
		case key == "lifespan":
			seconds, err := strconv.ParseUint(value, 10, 32)
			if err != nil || seconds == 0 {
				return fmt.Errorf("Invalid lifespan: %q; give a number of seconds, because every token expires", value)
			}
			request.LifetimeS = uint32(seconds)
		default:
			return fmt.Errorf("Invalid option: %s; use username=NAME and lifespan=SECONDS", word)
		}
	}
	cluster, err := c.cluster(ctx)
	if err != nil {
		return err
	}
	created, err := session.Tokens(cluster).CreateToken(ctx, request)
	if err != nil {
		return errors.New(c.s.Sentence(err))
	}
	jwt, err := wrapInJWT(text, created.Token)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(c.s.Stdout, "SLURM_JWT=%s\n", jwt)
	return err
}

// wrapInJWT gives a token the form of Slurm's, for clients that read its user and expiry. The token's text stands where the signature
// belongs, and is all that Muster reads: see rpc/internal/jwtform. There is no "iat", which clients refuse if their clock is behind.
func wrapInJWT(text string, stored *apiv1.ServiceToken) (string, error) {
	claims, err := json.Marshal(struct {
		Expiry int64  `json:"exp"`
		User   string `json:"sun"`
	}{stored.GetExpireTime().GetSeconds(), stored.GetUser()})
	encode := base64.RawURLEncoding.EncodeToString
	return encode([]byte(`{"alg":"HS256","typ":"JWT"}`)) + "." + encode(claims) + "." + encode([]byte(text)), err
}
