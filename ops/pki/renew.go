package pki

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/sha256"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/rpc"
)

// A certificate is renewed between these shares of its lifetime, so that hosts that joined together renew apart.
const (
	earliestRenewal = 0.62
	latestRenewal   = 0.70
)

// LifetimeOf returns for how long a certificate was issued.
func LifetimeOf(cert *x509.Certificate) time.Duration {
	validity := cert.NotAfter.Sub(cert.NotBefore)
	if validity > backdate {
		return validity - backdate
	}
	return validity
}

// IssueTime returns when the certificate with this NotBefore was issued, rounded down to a second.
func IssueTime(notBefore time.Time) time.Time { return notBefore.Add(backdate) }

// RenewalTime returns when a certificate is due. The jitter comes from the serial number, so all controllers agree.
func RenewalTime(cert *x509.Certificate) time.Time {
	jitter := float64(sha256.Sum256(cert.SerialNumber.Bytes())[0]) / 255
	used := earliestRenewal + jitter*(latestRenewal-earliestRenewal)
	return cert.NotAfter.Add(-time.Duration((1 - used) * float64(LifetimeOf(cert))))
}

// FindIssuer returns the first of some CAs that signed a certificate, or nil. It ignores expiry.
func FindIssuer(cert *x509.Certificate, cas []*x509.Certificate) *x509.Certificate {
	for _, ca := range cas {
		if bytes.Equal(cert.RawIssuer, ca.RawSubject) && cert.CheckSignatureFrom(ca) == nil {
			return ca
		}
	}
	return nil
}

// CanExtend reports whether a renewal would expire later than the certificate. No certificate outlasts its CA.
func (c *CA) CanExtend(cert *x509.Certificate) bool { return c.cert.NotAfter.After(cert.NotAfter) }

// Renew returns a certificate in PEM with the key, name, role and addresses of one that the caller has verified.
func (c *CA) Renew(cert *x509.Certificate, lifetime time.Duration) ([]byte, error) {
	name, role, err := rpc.PeerOfCertificate(cert)
	if err != nil {
		return nil, err
	}
	key, ok := cert.PublicKey.(*ecdsa.PublicKey)
	if !ok {
		return nil, fmt.Errorf("the certificate of %s has an %s key, but Muster needs ECDSA", name, cert.PublicKeyAlgorithm)
	}
	hosts := slices.Clone(cert.DNSNames)
	for _, ip := range cert.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	return c.SignKey(key, Subject{Name: name, Role: role, Hosts: hosts, Lifetime: lifetime})
}

// RenewLocally lets a controller that holds the CA's key renew its own certificate, if that is due, for the same
// lifetime. It needs no other host, so it also starts a cluster whose certificates all expired.
func (l *Live) RenewLocally(now time.Time) (renewed bool, err error) {
	signer := l.Signer()
	leaf := l.Current().Certificate.Leaf
	if signer == nil || now.Before(RenewalTime(leaf)) || !signer.CanExtend(leaf) {
		return false, nil
	}
	certPEM, err := signer.Renew(leaf, LifetimeOf(leaf))
	if err != nil {
		return false, err
	}
	if err := l.ReplaceCertificate(certPEM); err != nil {
		return false, err
	}
	return true, nil
}

// Pins returns the pins of some CAs as text, in their order.
func Pins(cas []*x509.Certificate) []string {
	pins := make([]string, len(cas))
	for i, ca := range cas {
		pins[i] = PinOf(ca).String()
	}
	return pins
}
