package pool

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/ops/pki/enroll"
	"github.com/muster-hpc/muster/ops/pool/provider"
)

// secretBytes is the length of other join tokens' secrets.
const secretBytes = 16

// Authority is what join tokens are made from.
type Authority struct {
	// Key is the CA's private key, encoded the same way on every controller.
	Key []byte
	// Pin is the CA by which a machine checks the controllers.
	Pin pki.Pin
	// Controllers are the API addresses.
	Controllers []string
}

// tokenIssuer derives the tokens of one call.
type tokenIssuer struct {
	Authority
	clusterID string
	expires   time.Time
}

func (i tokenIssuer) deriveToken(machine provider.Machine) enroll.Token {
	mac := hmac.New(sha256.New, i.Key)
	fmt.Fprintf(mac, "muster pool join token %q %q %d", i.clusterID, machine.Name, machine.Request)
	return enroll.Token{Role: enroll.Node, Controllers: i.Controllers, Expires: i.expires, CAPin: i.Pin, Secret: mac.Sum(nil)[:secretBytes]}
}
