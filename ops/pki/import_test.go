package pki

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"math/big"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/rpc"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func newECKey() *ecdsa.PrivateKey { return must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)) }

// siteCA is a CA as a site's PKI would make it.
type siteCA struct {
	cert *x509.Certificate
	key  crypto.Signer
}

// newSiteCA returns a root if parent is nil. adjust may be nil.
func newSiteCA(name string, key crypto.Signer, parent *siteCA, adjust func(*x509.Certificate)) *siteCA {
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name},
		NotBefore: time.Now().Add(-48 * time.Hour), NotAfter: time.Now().Add(1000 * time.Hour),
		KeyUsage: x509.KeyUsageCertSign, BasicConstraintsValid: true, IsCA: true,
	}
	if adjust != nil {
		adjust(template)
	}
	if parent == nil {
		parent = &siteCA{template, key}
	}
	der := must(x509.CreateCertificate(rand.Reader, template, parent.cert, key.Public(), parent.key))
	return &siteCA{must(x509.ParseCertificate(der)), key}
}

func (s *siteCA) certPEM() []byte { return EncodeCertificates(s.cert) }
func (s *siteCA) keyPEM() []byte  { return must(encodeKey(s.key)) }

func block(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

func TestImportAcceptsTheUsualForms(t *testing.T) {
	rsaKey := must(rsa.GenerateKey(rand.Reader, 2048))
	ecKey := must(ecdsa.GenerateKey(elliptic.P384(), rand.Reader))
	edKey := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	root := newSiteCA("root", newECKey(), nil, nil)
	rsaCA, ecCA, edCA := newSiteCA("rsa", rsaKey, root, nil), newSiteCA("ec", ecKey, root, nil), newSiteCA("ed", edKey, nil, nil)
	constrained := newSiteCA("constrained", ecKey, root, func(c *x509.Certificate) { c.PermittedDNSDomains = []string{"example.org"} })
	combined := slices.Concat([]byte("Bag Attributes\n"), ecCA.keyPEM(), root.certPEM(), ecCA.certPEM())
	windows := func(data []byte) []byte {
		return append([]byte("\ufeff"), bytes.ReplaceAll(data, []byte("\n"), []byte("\r\n"))...)
	}
	for name, files := range map[string][2][]byte{
		"RSA in PKCS #1":         {rsaCA.certPEM(), block("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(rsaKey))},
		"RSA in PKCS #8":         {rsaCA.certPEM(), rsaCA.keyPEM()},
		"SEC 1 after parameters": {ecCA.certPEM(), slices.Concat(block("EC PARAMETERS", []byte{6}), block("EC PRIVATE KEY", must(x509.MarshalECPrivateKey(ecKey))))},
		"Ed25519":                {edCA.certPEM(), edCA.keyPEM()},
		"one file, root first":   {combined, combined},
		"saved on Windows":       {windows(ecCA.certPEM()), windows(ecCA.keyPEM())},
		"name constraints":       {constrained.certPEM(), constrained.keyPEM()},
	} {
		t.Run(name, func(t *testing.T) {
			imported, err := ImportCA(files[0], files[1])
			if err != nil {
				t.Fatal(err)
			}
			dir := t.TempDir()
			if err := imported.Save(dir); err != nil {
				t.Fatal(err)
			}
			c := must(LoadCA(dir))
			c1, n1 := issue(t, c, "c1", rpc.RoleController), issue(t, c, "n1", rpc.RoleNode)
			if _, _, err, clientErr := handshake(t, c1.ServerTLS(), n1.ClientTLS(rpc.RoleController, "c1")); err != nil || clientErr != nil {
				t.Errorf("handshake: %v, %v", err, clientErr)
			}
			if leaf := n1.Certificate.Leaf; leaf.NotAfter.After(c.Certificate().NotAfter) {
				t.Errorf("the certificate lasts until %v, longer than its CA", leaf.NotAfter)
			}
		})
	}
}

func TestImportNamesWhatIsWrong(t *testing.T) {
	key := newECKey()
	good := newSiteCA("good", key, nil, nil)
	with := func(adjust func(*x509.Certificate)) [2][]byte {
		return [2][]byte{newSiteCA("bad", key, nil, adjust).certPEM(), good.keyPEM()}
	}
	legacy := pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Headers: map[string]string{"Proc-Type": "4,ENCRYPTED"}, Bytes: []byte{1}})
	weak := newSiteCA("weak", must(rsa.GenerateKey(rand.Reader, 1024)), nil, nil)
	for want, files := range map[string][2][]byte{
		"is encrypted":            {good.certPEM(), block("ENCRYPTED PRIVATE KEY", []byte{1})},
		"openssl pkey -in":        {good.certPEM(), legacy},
		"do not belong together":  {good.certPEM(), must(encodeKey(newECKey()))},
		"found no certificate":    {good.cert.Raw, good.keyPEM()},
		"found no private key":    {good.certPEM(), good.certPEM()},
		"at least 2048":           {weak.certPEM(), weak.keyPEM()},
		"is not a CA":             with(func(c *x509.Certificate) { c.IsCA = false }),
		"keyCertSign":             with(func(c *x509.Certificate) { c.KeyUsage = x509.KeyUsageDigitalSignature }),
		"expired on":              with(func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Hour) }),
		"not valid before":        with(func(c *x509.Certificate) { c.NotBefore = time.Now().Add(time.Hour) }),
		"TLS servers and clients": with(func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} }),
	} {
		if _, err := ImportCA(files[0], files[1]); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want an error with %q, got %v", want, err)
		}
	}
}

func TestImportedIntermediateDoesNotTrustItsRootOrSiblings(t *testing.T) {
	root := newSiteCA("root", newECKey(), nil, nil)
	ours, sibling := newSiteCA("ours", newECKey(), root, nil), newSiteCA("sibling", newECKey(), root, nil)
	c1 := issue(t, must(ImportCA(slices.Concat(ours.certPEM(), root.certPEM()), ours.keyPEM())), "c1", rpc.RoleController)
	for _, other := range []*siteCA{root, sibling} {
		stranger := issue(t, must(ImportCA(other.certPEM(), other.keyPEM())), "c2", rpc.RoleController)
		stranger.Certificate.Certificate = append(stranger.Certificate.Certificate, other.cert.Raw)
		insistent := withoutCheck(stranger) // by default a client withholds a certificate that the server did not ask for
		insistent.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &stranger.Certificate, nil }
		if _, _, err, _ := handshake(t, c1.ServerTLS(), insistent); err == nil {
			t.Errorf("a client from CA %s was accepted", other.cert.Subject)
		}
		if _, _, _, err := handshake(t, stranger.ServerTLS(), rpc.CheckingTLS(c1.Roots, rpc.RoleController, "")); !errors.Is(err, rpc.ErrWrongPeer) {
			t.Errorf("a server from CA %s: %v", other.cert.Subject, err)
		}
	}
}

func TestSigningTakesOnlyTheKeyFromARequest(t *testing.T) {
	c := ca(t)
	subject := Subject{Name: "n1", Role: rpc.RoleNode}
	greedy := &x509.CertificateRequest{Subject: pkix.Name{CommonName: "c1", OrganizationalUnit: []string{string(rpc.RoleController)}}, DNSNames: []string{"c1"}}
	key := newECKey()
	csr := must(x509.CreateCertificateRequest(rand.Reader, greedy, key))
	identity := must(NewIdentity(c.PEM(), must(c.Sign(csr, subject)), must(encodeKey(key))))
	if names := identity.Certificate.Leaf.DNSNames; identity.Name() != "n1" || identity.Role() != rpc.RoleNode || !slices.Equal(names, []string{"n1"}) {
		t.Errorf("issued to %s %s with names %v", identity.Role(), identity.Name(), names)
	}
	damaged := slices.Clone(csr)
	damaged[len(damaged)-1] ^= 1
	p384 := must(x509.CreateCertificateRequest(rand.Reader, greedy, must(ecdsa.GenerateKey(elliptic.P384(), rand.Reader))))
	for name, bad := range map[string][]byte{"a wrong signature": damaged, "a P-384 key": p384, "nothing": nil} {
		if _, err := c.Sign(bad, subject); err == nil {
			t.Errorf("a request with %s was signed", name)
		}
	}
}
