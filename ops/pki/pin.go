package pki

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
)

// Pin identifies a CA: the SHA-256 hash of its certificate in DER, as `openssl x509 -fingerprint -sha256` prints it.
type Pin [sha256.Size]byte

// PinOf returns the pin of a CA's certificate.
func PinOf(cert *x509.Certificate) Pin { return sha256.Sum256(cert.Raw) }

// String returns the pin in lower-case hexadecimal.
func (p Pin) String() string { return hex.EncodeToString(p[:]) }

// Find returns the certificate with this pin, or nil.
func (p Pin) Find(certs []*x509.Certificate) *x509.Certificate {
	for _, cert := range certs {
		if PinOf(cert) == p {
			return cert
		}
	}
	return nil
}
