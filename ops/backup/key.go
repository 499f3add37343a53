package backup

import (
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"filippo.io/age"

	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// authenticationLabel separates the authentication key from other uses of the recovery key. It is part of the format.
const authenticationLabel = "muster-backup/v1/authentication"

var (
	secretPattern    = lazyregexp.New(`(?i)AGE-SECRET-KEY-1[0-9A-Z]*`)
	recipientPattern = lazyregexp.New(`\bage1[0-9a-z]{58}\b`)
)

// RecoveryKey decrypts and authenticates backups. It is an age X25519 identity.
type RecoveryKey struct {
	identity       *age.X25519Identity
	authentication []byte
}

// NewRecoveryKey generates a key.
func NewRecoveryKey() (*RecoveryKey, error) {
	//lint:ignore SA1019 Controllers of 0.12.0 accept only an X25519 recipient.
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		return nil, fmt.Errorf("generate a recovery key: %w", err)
	}
	return newRecoveryKey(identity)
}

// ParseRecoveryKey finds the one recovery key in a text, such as a file of age-keygen or the saved output of `muster init`.
// Its errors never quote the text.
func ParseRecoveryKey(text string) (*RecoveryKey, error) {
	text = strings.ReplaceAll(text, "\x00", "") // UTF-16, as Windows saves it
	secrets := secretPattern.FindAllString(strings.ToUpper(text), -1)
	slices.Sort(secrets)
	secrets = slices.Compact(secrets)
	switch {
	case len(secrets) == 0 && recipientPattern.MatchString(text):
		return nil, errors.New("this is the public half (age1...); the recovery key begins with AGE-SECRET-KEY-1")
	case len(secrets) == 0:
		return nil, errors.New("no recovery key found; it begins with AGE-SECRET-KEY-1")
	case len(secrets) > 1:
		return nil, fmt.Errorf("found %d different recovery keys; give only one", len(secrets))
	}
	identity, err := age.ParseX25519Identity(secrets[0])
	if err != nil {
		return nil, errors.New("the recovery key is incomplete or mistyped: its checksum does not match")
	}
	return newRecoveryKey(identity)
}

func newRecoveryKey(identity *age.X25519Identity) (*RecoveryKey, error) {
	authentication, err := hkdf.Key(sha256.New, []byte(identity.String()), nil, authenticationLabel, sha256.Size)
	if err != nil {
		return nil, fmt.Errorf("derive the authentication key: %w", err)
	}
	return &RecoveryKey{identity: identity, authentication: authentication}, nil
}

// Secret returns the key as the operator keeps it: "AGE-SECRET-KEY-1...".
func (k *RecoveryKey) Secret() string { return k.identity.String() }

// Recipient returns the public half: "age1...".
func (k *RecoveryKey) Recipient() string { return k.identity.Recipient().String() }

// BackupKey returns what a controller needs to write backups for this key. It cannot decrypt them.
func (k *RecoveryKey) BackupKey() *apiv1.BackupKey {
	return &apiv1.BackupKey{Recipient: k.Recipient(), AuthenticationKey: slices.Clone(k.authentication)}
}
