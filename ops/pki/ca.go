package pki

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io/fs"
	"math/big"
	"os"
	"path/filepath"
	"time"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/rpc"
)

// Lifetimes of certificates, and how far they are dated back against clocks that disagree.
const (
	CALifetime          = 20 * 365 * 24 * time.Hour
	CertificateLifetime = 5 * 365 * 24 * time.Hour
	backdate            = 5 * time.Minute
)

// File names in a tls directory.
const (
	caFile    = "ca.pem"
	caKeyFile = "ca-key.pem"
	certFile  = "cert.pem"
	keyFile   = "key.pem"
)

// ErrNoCA is returned by LoadCA for a directory that holds no certificate authority.
var ErrNoCA = errors.New("there is no certificate authority here")

// ErrKeyMismatch is wrapped by the errors of ParseCA and ImportCA for a key that matches none of the certificates.
var ErrKeyMismatch = errors.New("the certificate and the key do not belong together")

// CA is a certificate authority: its certificate and its private key.
type CA struct {
	cert    *x509.Certificate
	key     crypto.Signer
	certPEM []byte // cert, and during a rotation the other trusted CA
}

// NewCA makes a certificate authority for the named cluster.
func NewCA(cluster string) (*CA, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("make the CA's key: %w", err)
	}
	serial, err := newSerial()
	if err != nil {
		return nil, err
	}
	now := clustertime.Now()
	template := &x509.Certificate{
		SerialNumber:          serial,
		Subject:               pkix.Name{CommonName: "Muster CA of " + cluster},
		NotBefore:             now.Add(-backdate),
		NotAfter:              now.Add(CALifetime),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLenZero:        true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return nil, fmt.Errorf("sign the CA's certificate: %w", err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("read back the CA's certificate: %w", err)
	}
	return &CA{cert: cert, key: key, certPEM: encodeCert(der)}, nil
}

// LoadCA reads the authority that Save wrote to dir. The error wraps ErrNoCA if there is none.
func LoadCA(dir string) (*CA, error) {
	certPEM, err := os.ReadFile(filepath.Join(dir, caFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the CA in %s: %w", dir, ErrNoCA)
	} else if err != nil {
		return nil, fmt.Errorf("read the CA's certificate: %w", err)
	}
	keyPEM, err := os.ReadFile(filepath.Join(dir, caKeyFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the CA's key in %s: %w", dir, ErrNoCA)
	} else if err != nil {
		return nil, fmt.Errorf("read the CA's key: %w", err)
	}
	ca, err := ParseCA(certPEM, keyPEM)
	if err != nil {
		return nil, fmt.Errorf("the CA in %s: %w", dir, err)
	}
	return ca, nil
}

// ParseCA is the inverse of PEM and KeyPEM. certPEM may hold several trusted CAs; the one that matches the key signs.
// Use ImportCA for files that come from outside the cluster.
func ParseCA(certPEM, keyPEM []byte) (*CA, error) {
	certs, err := ParseCertificates(certPEM)
	if err != nil {
		return nil, err
	}
	key, err := parseKey(keyPEM)
	if err != nil {
		return nil, err
	}
	cert := findCertificateOfKey(certs, key)
	if cert == nil {
		return nil, ErrKeyMismatch
	}
	return &CA{cert: cert, key: key, certPEM: certPEM}, nil
}

// Save writes ca.pem and ca-key.pem (mode 0600) to dir, which is made if need be.
func (c *CA) Save(dir string) error {
	keyPEM, err := encodeKey(c.key)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("make the CA's directory: %w", err)
	}
	if err := atomicfile.WriteDurable(filepath.Join(dir, caKeyFile), keyPEM, 0o600); err != nil {
		return err
	}
	return atomicfile.WriteDurable(filepath.Join(dir, caFile), c.certPEM, 0o644)
}

// PEM returns the content of ca.pem: the authority's certificate and, during a rotation, the other trusted CA.
func (c *CA) PEM() []byte { return c.certPEM }

// KeyPEM returns the private key in PKCS #8.
func (c *CA) KeyPEM() ([]byte, error) { return encodeKey(c.key) }

// Certificate returns the certificate that belongs to the key.
func (c *CA) Certificate() *x509.Certificate { return c.cert }

// Pin returns the pin of the certificate that belongs to the key.
func (c *CA) Pin() Pin { return PinOf(c.cert) }

// Issue makes an identity for a controller or node. Hosts are DNS names or IP addresses that tools other than Muster's
// may check; Muster itself checks name and role.
func (c *CA) Issue(name string, role rpc.Role, hosts ...string) (*Identity, error) {
	key, err := NewHostKey()
	if err != nil {
		return nil, err
	}
	certPEM, err := c.SignKey(&key.key.PublicKey, Subject{Name: name, Role: role, Hosts: hosts, Lifetime: CertificateLifetime})
	if err != nil {
		return nil, err
	}
	return newIdentity(c.certPEM, certPEM, key.PEM())
}

// Identity is what a controller or agent proves itself with: its certificate and key, and the CA that it trusts.
type Identity struct {
	// CAPEM, CertPEM and KeyPEM are the three files.
	CAPEM, CertPEM, KeyPEM []byte
	// Certificate is the certificate with its private key; Leaf is set.
	Certificate tls.Certificate
	// Roots holds the CA.
	Roots *x509.CertPool
}

// NewIdentity assembles an identity from the content of its three files. It checks that the key is an ECDSA key that
// matches the certificate, and that a CA in caPEM signed the certificate. An expired certificate is accepted.
func NewIdentity(caPEM, certPEM, keyPEM []byte) (*Identity, error) {
	identity, err := newIdentity(caPEM, certPEM, keyPEM)
	if err != nil {
		return nil, err
	}
	if err := identity.checkKeyType(); err != nil {
		return nil, err
	}
	if _, err := identity.Issuer(); err != nil {
		return nil, err
	}
	return identity, nil
}

const keyTypeRemedy = "create one with `openssl ecparam -name prime256v1 -genkey -noout -out key.pem` and issue a certificate for it, " +
	"or use `muster join`"

func (i *Identity) checkKeyType() error {
	algorithm := i.Certificate.Leaf.PublicKeyAlgorithm
	if algorithm == x509.ECDSA {
		return nil
	}
	return fmt.Errorf("the host key is an %s key, but Muster needs ECDSA: %s", algorithm, keyTypeRemedy)
}

// Issuer returns the trusted CA at which the certificate's chain ends, whether or not the certificate has expired.
func (i *Identity) Issuer() (*x509.Certificate, error) {
	chain := []*x509.Certificate{i.Certificate.Leaf}
	for _, der := range i.Certificate.Certificate[1:] {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, fmt.Errorf("the chain in %s: %w", certFile, err)
		}
		chain = append(chain, cert)
	}
	issuer, err := VerifyIgnoringExpiry(chain, i.Roots)
	if err != nil {
		return nil, fmt.Errorf("the certificate of %s is not from a CA in %s: %w", i.Name(), caFile, err)
	}
	return issuer, nil
}

// VerifyIgnoringExpiry checks a host's chain, leaf first, as of the last moment at which all of it was valid. It returns
// the CA in roots at which the chain ends.
func VerifyIgnoringExpiry(chain []*x509.Certificate, roots *x509.CertPool) (*x509.Certificate, error) {
	leaf := chain[0]
	options := x509.VerifyOptions{
		Roots:         roots,
		Intermediates: x509.NewCertPool(),
		CurrentTime:   clustertime.Now(),
		KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	for _, cert := range chain[1:] {
		options.Intermediates.AddCert(cert)
	}
	if options.CurrentTime.After(leaf.NotAfter) {
		options.CurrentTime = leaf.NotAfter
	}
	chains, err := leaf.Verify(options)
	if err != nil {
		return nil, err
	}
	return chains[0][len(chains[0])-1], nil
}

func newIdentity(caPEM, certPEM, keyPEM []byte) (*Identity, error) {
	certificate, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return nil, fmt.Errorf("certificate and key: %w", err)
	}
	if certificate.Leaf == nil {
		if certificate.Leaf, err = x509.ParseCertificate(certificate.Certificate[0]); err != nil {
			return nil, fmt.Errorf("certificate: %w", err)
		}
	}
	roots, err := rpc.Roots(caPEM)
	if err != nil {
		return nil, err
	}
	if _, _, err := rpc.PeerOfCertificate(certificate.Leaf); err != nil {
		return nil, err
	}
	return &Identity{CAPEM: caPEM, CertPEM: certPEM, KeyPEM: keyPEM, Certificate: certificate, Roots: roots}, nil
}

// identityFiles is the content of ca.pem, cert.pem and key.pem.
type identityFiles struct{ ca, cert, key []byte }

func readIdentityFiles(dir string) (identityFiles, error) {
	var parts [3][]byte
	for i, name := range []string{caFile, certFile, keyFile} {
		data, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return identityFiles{}, fmt.Errorf("read the certificates in %s: %w", dir, err)
		}
		parts[i] = data
	}
	return identityFiles{ca: parts[0], cert: parts[1], key: parts[2]}, nil
}

// Load reads ca.pem, cert.pem and key.pem from dir. A daemon uses Open instead.
func Load(dir string) (*Identity, error) {
	files, err := readIdentityFiles(dir)
	if err != nil {
		return nil, err
	}
	identity, err := newIdentity(files.ca, files.cert, files.key)
	if err != nil {
		return nil, fmt.Errorf("the certificates in %s: %w", dir, err)
	}
	return identity, nil
}

// Save writes ca.pem, cert.pem and key.pem (mode 0600) to dir, which is made if need be.
func (i *Identity) Save(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("make the directory of the certificates: %w", err)
	}
	if err := atomicfile.WriteDurable(filepath.Join(dir, keyFile), i.KeyPEM, 0o600); err != nil {
		return err
	}
	if err := atomicfile.WriteDurable(filepath.Join(dir, certFile), i.CertPEM, 0o644); err != nil {
		return err
	}
	return atomicfile.WriteDurable(filepath.Join(dir, caFile), i.CAPEM, 0o644)
}

// Name returns the common name of the certificate.
func (i *Identity) Name() string { return i.Certificate.Leaf.Subject.CommonName }

// Role returns the role of the certificate.
func (i *Identity) Role() rpc.Role {
	_, role, err := rpc.PeerOfCertificate(i.Certificate.Leaf)
	if err != nil { // newIdentity checked it
		return ""
	}
	return role
}

func newSerial() (*big.Int, error) {
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 126))
	if err != nil {
		return nil, fmt.Errorf("make a serial number: %w", err)
	}
	return serial.Add(serial, big.NewInt(1)), nil
}
