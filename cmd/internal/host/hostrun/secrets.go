package hostrun

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"

	"github.com/muster-hpc/muster/ops/pki"
)

// The files in the directory of --secrets.
const (
	caCertificateFile  = "ca.crt"
	caKeyFile          = "ca.key"
	controllerSeedFile = "controller-seed"
	loginSeedFile      = "login-seed"
	nodeSeedFile       = "node-seed"
)

// minSeedLength gives more than 128 bits with letters and digits.
const minSeedLength = 32

func readSecret(dir, name string) ([]byte, error) {
	content, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		return nil, fmt.Errorf("--secrets: %w", err)
	}
	return content, nil
}

func readCA(dir string) (*pki.CA, error) {
	certificate, err := readSecret(dir, caCertificateFile)
	if err != nil {
		return nil, err
	}
	key, err := readSecret(dir, caKeyFile)
	if err != nil {
		return nil, err
	}
	ca, err := pki.ImportCA(certificate, key)
	if err != nil {
		return nil, fmt.Errorf("the CA in %s: %w", dir, err)
	}
	return ca, nil
}

// readCAPin pins the first certificate of the file; an intermediate CA comes before its chain.
func readCAPin(dir string) (pki.Pin, error) {
	text, err := readSecret(dir, caCertificateFile)
	if err != nil {
		return pki.Pin{}, err
	}
	certificates, err := pki.ParseCertificates(text)
	if err != nil {
		return pki.Pin{}, fmt.Errorf("%s: %w", filepath.Join(dir, caCertificateFile), err)
	}
	return pki.PinOf(certificates[0]), nil
}

// seed is a random secret from which keys and tokens are derived. Running clusters depend on the derivation: it must not change.
type seed []byte

func readSeed(dir, name string) (seed, error) {
	text, err := readSecret(dir, name)
	if err != nil {
		return nil, err
	}
	text = bytes.TrimSpace(text)
	if len(text) < minSeedLength {
		return nil, fmt.Errorf("%s needs at least %d random characters; `openssl rand -hex 32` makes them", filepath.Join(dir, name), minSeedLength)
	}
	return text, nil
}

// derive returns 32 bytes that differ for each purpose and subject.
func (s seed) derive(purpose, subject string) []byte {
	mac := hmac.New(sha256.New, s)
	fmt.Fprintf(mac, "muster-host-run/v1\x00%s\x00%s", purpose, subject)
	return mac.Sum(nil)
}

// deriveKey fails for one name in 2^32, whose bytes exceed the order of the curve.
func (s seed) deriveKey(purpose, hostName string) (*pki.HostKey, error) {
	key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), s.derive(purpose, hostName))
	if err != nil {
		return nil, fmt.Errorf("derive the key of %s: %w; use another seed", hostName, err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return pki.ParseHostKey(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
}
