package pki

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/rpc"
)

// DefaultHostLifetime is the lifetime of a joined host's certificate unless the cluster sets another. Hosts renew after
// two thirds of it, so a failure to renew leaves four months to react.
const DefaultHostLifetime = 365 * 24 * time.Hour

// HostKey is the private key of a controller or agent. It never leaves its host, and renewals keep it.
type HostKey struct {
	key *ecdsa.PrivateKey
	pem []byte
}

// NewHostKey generates a P-256 key.
func NewHostKey() (*HostKey, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate a host key: %w", err)
	}
	keyPEM, err := encodeKey(key)
	if err != nil {
		return nil, err
	}
	return &HostKey{key: key, pem: keyPEM}, nil
}

// ParseHostKey is the inverse of HostKey.PEM.
func ParseHostKey(keyPEM []byte) (*HostKey, error) {
	signer, err := parseKey(keyPEM)
	if err != nil {
		return nil, err
	}
	key, ok := signer.(*ecdsa.PrivateKey)
	if !ok {
		return nil, errors.New("the host key is not an ECDSA key")
	}
	return &HostKey{key: key, pem: keyPEM}, nil
}

// PEM returns the content of key.pem.
func (k *HostKey) PEM() []byte { return k.pem }

// CSR returns a certificate signing request in DER. It proves possession of the key and says nothing else.
func (k *HostKey) CSR() ([]byte, error) {
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, k.key)
	if err != nil {
		return nil, fmt.Errorf("create a certificate signing request: %w", err)
	}
	return der, nil
}

// ParseCSR checks the signature of a request in DER and returns its key, which must be a P-256 key.
func ParseCSR(der []byte) (*ecdsa.PublicKey, error) {
	request, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return nil, fmt.Errorf("parse the certificate signing request: %w", err)
	}
	key, ok := request.PublicKey.(*ecdsa.PublicKey)
	if !ok || key.Curve != elliptic.P256() {
		return nil, errors.New("the certificate signing request must be for an ECDSA P-256 key")
	}
	if err := request.CheckSignature(); err != nil {
		return nil, fmt.Errorf("the certificate signing request has a wrong signature: %w", err)
	}
	return key, nil
}

// Subject is what a CA certifies about a key.
type Subject struct {
	Name string
	Role rpc.Role
	// Hosts are DNS names or IP addresses that other tools may check. Muster itself checks name and role.
	Hosts []string
	// Lifetime is DefaultHostLifetime if zero. A certificate never outlasts its CA.
	Lifetime time.Duration
}

// Sign returns a certificate in PEM for the key of a request in DER. Only the key is taken from the request.
func (c *CA) Sign(csr []byte, subject Subject) ([]byte, error) {
	key, err := ParseCSR(csr)
	if err != nil {
		return nil, err
	}
	return c.SignKey(key, subject)
}

// SignKey returns a certificate in PEM for a key whose holder the caller has authenticated.
func (c *CA) SignKey(key *ecdsa.PublicKey, subject Subject) ([]byte, error) {
	template, err := c.newHostTemplate(subject, clustertime.Now())
	if err != nil {
		return nil, err
	}
	der, err := x509.CreateCertificate(rand.Reader, template, c.cert, key, c.key)
	if err != nil {
		return nil, fmt.Errorf("sign the certificate of %s: %w", subject.Name, err)
	}
	return encodeCert(der), nil
}

func (c *CA) newHostTemplate(subject Subject, now time.Time) (*x509.Certificate, error) {
	name := subject.Name
	if name == "" {
		return nil, errors.New("issue a certificate: the name is empty")
	}
	if subject.Role != rpc.RoleController && subject.Role != rpc.RoleNode {
		return nil, fmt.Errorf("issue a certificate for %s: unknown role %q", name, subject.Role)
	}
	if now.After(c.cert.NotAfter) {
		return nil, fmt.Errorf("issue a certificate for %s: the CA expired on %s", name, c.cert.NotAfter.Format(time.DateOnly))
	}
	serial, err := newSerial()
	if err != nil {
		return nil, err
	}
	lifetime := cmp.Or(subject.Lifetime, DefaultHostLifetime)
	template := &x509.Certificate{
		SerialNumber:          serial,
		Subject:               pkix.Name{CommonName: name, OrganizationalUnit: []string{string(subject.Role)}},
		NotBefore:             now.Add(-backdate),
		NotAfter:              now.Add(min(lifetime, c.cert.NotAfter.Sub(now))),
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
	}
	if c.constrainsNames() {
		// An alternative name outside a site's constraints would invalidate the certificate, and Muster needs none.
		return template, nil
	}
	template.DNSNames = []string{name}
	for _, host := range subject.Hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else if host != "" && host != name {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	return template, nil
}

func (c *CA) constrainsNames() bool {
	domains := len(c.cert.PermittedDNSDomains) + len(c.cert.ExcludedDNSDomains)
	ranges := len(c.cert.PermittedIPRanges) + len(c.cert.ExcludedIPRanges)
	return domains+ranges > 0
}
