package enroll

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
)

// Role is what a host does in the cluster.
type Role = apiv1.HostRole

// The roles.
const (
	Node       = apiv1.HostRole_HOST_ROLE_NODE
	Login      = apiv1.HostRole_HOST_ROLE_LOGIN
	Controller = apiv1.HostRole_HOST_ROLE_CONTROLLER
)

// RoleName returns "node", "login" or "controller".
func RoleName(role Role) string {
	return notation.EnumWord(role)
}

// ParseRole is the inverse of RoleName, in any case.
func ParseRole(name string) (Role, error) {
	for _, role := range []Role{Node, Login, Controller} {
		if strings.EqualFold(name, RoleName(role)) {
			return role, nil
		}
	}
	return 0, fmt.Errorf("unknown role %.40q: use node, login or controller", name)
}

const (
	// tokenPrefix names the format, and lets secret scanners find tokens.
	tokenPrefix = "muster1"
	// secretBytes are beyond guessing, so the cluster needs no slow hash and no limit on attempts.
	secretBytes = 16
	// idBytes of the secret's hash are the id; see apiv1.JoinToken.
	idBytes = 6
)

// Token is a join token. Its text is "muster1.ROLE.DATA", where DATA is an apiv1.JoinTokenText and its CRC-32 in base64url.
type Token struct {
	Role Role
	// Controllers are API addresses.
	Controllers []string
	Expires     time.Time
	CAPin       pki.Pin
	Secret      []byte
}

// Text returns the token as one word that needs no quoting in a shell. It contains the secret.
func (t Token) Text() string {
	content := &apiv1.JoinTokenText{CaSha256: t.CAPin[:], Secret: t.Secret, Controllers: t.Controllers, Expires: t.Expires.Unix()}
	data, _ := proto.Marshal(content) // fails only for an address that is not UTF-8, and then the text does not parse
	data = binary.BigEndian.AppendUint32(data, crc32.ChecksumIEEE(data))
	return tokenPrefix + "." + RoleName(t.Role) + "." + base64.RawURLEncoding.EncodeToString(data)
}

var errDamagedToken = errors.New("the join token is incomplete or damaged: copy all of it again, or create one with `muster join-token create`")

// ParseToken is the inverse of Text. It ignores white space, which terminals and mail add, and a byte order mark. Its errors
// do not quote the text.
func ParseToken(text string) (Token, error) {
	text = strings.Join(strings.Fields(strings.TrimPrefix(text, "\ufeff")), "")
	parts := strings.Split(text, ".")
	if parts[0] != tokenPrefix {
		return Token{}, fmt.Errorf("this is not a join token: one begins with %q, and `muster join-token create` makes one", tokenPrefix+".")
	}
	if len(parts) != 3 {
		return Token{}, errDamagedToken
	}
	role, roleErr := ParseRole(parts[1])
	data, err := base64.RawURLEncoding.DecodeString(parts[2])
	if roleErr != nil || err != nil || len(data) < crc32.Size {
		return Token{}, errDamagedToken
	}
	data, checksum := data[:len(data)-crc32.Size], data[len(data)-crc32.Size:]
	content := new(apiv1.JoinTokenText)
	if binary.BigEndian.Uint32(checksum) != crc32.ChecksumIEEE(data) || proto.Unmarshal(data, content) != nil {
		return Token{}, errDamagedToken
	}
	if len(content.CaSha256) != sha256.Size || len(content.Secret) == 0 || len(content.Controllers) == 0 {
		return Token{}, errDamagedToken
	}
	return Token{
		Role:        role,
		Controllers: content.Controllers,
		Expires:     time.Unix(content.Expires, 0),
		CAPin:       pki.Pin(content.CaSha256),
		Secret:      content.Secret,
	}, nil
}

// ID returns the id under which the cluster lists the token.
func (t Token) ID() string {
	hash := sha256.Sum256(t.Secret)
	return hex.EncodeToString(hash[:idBytes])
}

// ParseTokenID returns the id for a token's text or for an id.
func ParseTokenID(text string) (string, error) {
	if id, err := hex.DecodeString(text); err == nil && len(id) == idBytes {
		return hex.EncodeToString(id), nil
	}
	if !strings.HasPrefix(strings.TrimSpace(text), tokenPrefix) {
		return "", fmt.Errorf("%.20q is neither a join token nor its id; `muster join-token list` shows the ids", text)
	}
	token, err := ParseToken(text)
	if err != nil {
		return "", err
	}
	return token.ID(), nil
}

// TokenOptions describe a token to create.
type TokenOptions struct {
	Role Role
	// Trusted marks the hosts that join with it as trusted.
	Trusted bool
	// Lifetime is rounded up to seconds; 0 means the cluster's default.
	Lifetime time.Duration
}

// CreateToken makes a secret and registers its hash with the cluster. It returns the token and the cluster's record of it.
func CreateToken(ctx context.Context, c *client.Client, options TokenOptions) (Token, *apiv1.JoinToken, error) {
	if options.Lifetime < 0 {
		return Token{}, nil, errors.New("a join token's lifetime cannot be negative")
	}
	secret := make([]byte, secretBytes)
	rand.Read(secret) // never fails
	hash := sha256.Sum256(secret)
	answer, err := c.Hosts().CreateJoinToken(ctx, &apiv1.CreateJoinTokenRequest{
		RequestId:    client.NewRequestID(),
		SecretSha256: hash[:],
		Role:         options.Role,
		Trusted:      options.Trusted,
		LifetimeS:    uint32(min(math.Ceil(options.Lifetime.Seconds()), math.MaxUint32)),
	})
	if err != nil {
		return Token{}, nil, err
	}
	if len(answer.CaSha256) != sha256.Size {
		return Token{}, nil, errors.New("the controller's answer names no CA")
	}
	return Token{
		Role:        answer.Token.GetRole(),
		Controllers: answer.Controllers,
		Expires:     answer.Token.GetExpireTime().AsTime(),
		CAPin:       pki.Pin(answer.CaSha256),
		Secret:      secret,
	}, answer.Token, nil
}
