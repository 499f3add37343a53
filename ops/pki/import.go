package pki

import (
	"crypto/rsa"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/muster-hpc/muster/rpc"
)

// minRSABits is the smallest RSA key that NIST SP 800-131A allows for signatures.
const minRSABits = 2048

// ImportCA reads a site's own CA. certPEM holds its certificate and, for an intermediate, optionally its chain in any
// order. keyPEM holds an unencrypted RSA, ECDSA or Ed25519 key in PKCS #8, SEC 1 or PKCS #1. Both may be the same file.
//
// The chain is dropped: the cluster trusts the CA that matches the key, not other CAs under the same root.
func ImportCA(certPEM, keyPEM []byte) (*CA, error) {
	ca, err := ParseCA(certPEM, keyPEM)
	if errors.Is(err, ErrKeyMismatch) {
		certs, _ := ParseCertificates(certPEM) // ParseCA has read them
		return nil, fmt.Errorf("%w: give the private key of %q, or add the key's own certificate", err, certs[0].Subject)
	}
	if err != nil {
		return nil, err
	}
	if err := checkCanSign(ca.cert, time.Now()); err != nil {
		return nil, err
	}
	ca.certPEM = EncodeCertificates(ca.cert)
	if err := ca.tryIssuing(); err != nil {
		return nil, fmt.Errorf("the CA %q cannot issue certificates for TLS servers and clients: %w", ca.cert.Subject, err)
	}
	return ca, nil
}

func checkCanSign(cert *x509.Certificate, now time.Time) error {
	lacksCertSign := cert.KeyUsage != 0 && cert.KeyUsage&x509.KeyUsageCertSign == 0
	rsaKey, isRSA := cert.PublicKey.(*rsa.PublicKey)
	switch {
	case !cert.IsCA:
		return fmt.Errorf("the certificate %q is not a CA; ask for one with basicConstraints CA:TRUE", cert.Subject)
	case lacksCertSign:
		return fmt.Errorf("the CA %q may not sign certificates; ask for one with keyUsage keyCertSign", cert.Subject)
	case now.After(cert.NotAfter):
		return fmt.Errorf("the CA %q expired on %s; ask for a new one", cert.Subject, cert.NotAfter.Format(time.DateOnly))
	case now.Before(cert.NotBefore):
		return fmt.Errorf("the CA %q is not valid before %s; wait, or check this host's clock", cert.Subject, cert.NotBefore.Format(time.RFC3339))
	case isRSA && rsaKey.N.BitLen() < minRSABits:
		return fmt.Errorf("the CA %q has an RSA key of %d bits; at least %d are needed", cert.Subject, rsaKey.N.BitLen(), minRSABits)
	}
	return nil
}

// tryIssuing finds restrictions, such as an extended key usage, that would otherwise show in the first handshake.
func (c *CA) tryIssuing() error {
	probe, err := c.Issue("probe", rpc.RoleNode)
	if err != nil {
		return err
	}
	leaf := probe.Certificate.Leaf
	_, asServer := leaf.Verify(x509.VerifyOptions{Roots: probe.Roots, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}})
	_, asClient := leaf.Verify(x509.VerifyOptions{Roots: probe.Roots, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
	return errors.Join(asServer, asClient)
}
