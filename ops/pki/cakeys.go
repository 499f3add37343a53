package pki

import (
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
)

// A controller keeps the key of the CA that signs in ca-key.pem. A CA that does not sign yet is staged in a file of its
// own, with certificate and key, and named after its pin.
const (
	stagedPrefix = "ca-staged-"
	stagedSuffix = ".pem"
	// stagedPatience is how long a staged CA is kept without being trusted. The request that staged it has long been
	// decided by then.
	stagedPatience = time.Hour
)

// caKeys are the CAs whose keys a controller holds.
type caKeys struct {
	// files has the content of ca-key.pem, then that of each staged file.
	files  [][]byte
	signer *CA
	staged []*CA
}

// readCAKeyFiles treats a file that cannot be read as absent: the controller then fetches the key from another.
func readCAKeyFiles(dir string) [][]byte {
	names := []string{caKeyFile}
	entries, _ := os.ReadDir(dir)
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), stagedPrefix) && strings.HasSuffix(entry.Name(), stagedSuffix) {
			names = append(names, entry.Name())
		}
	}
	files := make([][]byte, len(names))
	for i, name := range names {
		files[i], _ = os.ReadFile(filepath.Join(dir, name))
	}
	return files
}

func parseCAKeys(caPEM []byte, files [][]byte) caKeys {
	keys := caKeys{files: files}
	if len(files) == 0 {
		return keys
	}
	if signer, err := ParseCA(caPEM, files[0]); err == nil {
		keys.signer = signer
	}
	for _, file := range files[1:] {
		if staged, err := ParseCA(file, file); err == nil {
			keys.staged = append(keys.staged, staged)
		}
	}
	return keys
}

// Signer returns the CA in ca-key.pem, or nil if the directory has no key of a trusted CA.
func (l *Live) Signer() *CA { return l.current.Load().keys.signer }

// HeldCAs returns the signer and the staged CAs.
func (l *Live) HeldCAs() []*CA {
	keys := l.current.Load().keys
	if keys.signer == nil {
		return keys.staged
	}
	return append([]*CA{keys.signer}, keys.staged...)
}

// HeldCA returns the signer or staged CA with a pin, or nil.
func (l *Live) HeldCA(pin Pin) *CA {
	for _, ca := range l.HeldCAs() {
		if ca.Pin() == pin {
			return ca
		}
	}
	return nil
}

// SetSigner stores the key of a trusted CA as ca-key.pem, and returns that CA.
func (l *Live) SetSigner(keyPEM []byte) (*CA, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	ca, err := ParseCA(l.Current().CAPEM, keyPEM)
	if err != nil {
		return nil, err
	}
	if err := l.writeSigningKey(ca); err != nil {
		return nil, err
	}
	return ca, l.publish(l.Current())
}

// Stage stores a CA that will sign once it is first in ca.pem.
func (l *Live) Stage(ca *CA) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	keyPEM, err := ca.KeyPEM()
	if err != nil {
		return err
	}
	if err := atomicfile.WriteDurable(l.stagedPath(ca), slices.Concat(EncodeCertificates(ca.cert), keyPEM), 0o600); err != nil {
		return err
	}
	return l.publish(l.Current())
}

// TidyStaged moves a staged key to ca-key.pem if its CA is first in ca.pem, which a crash can leave undone, and deletes
// staged CAs that the cluster never came to trust.
func (l *Live) TidyStaged(now time.Time) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.settleStagedKeys(func(staged *CA) bool {
		info, err := os.Stat(l.stagedPath(staged))
		return err == nil && now.Sub(info.ModTime()) > stagedPatience
	})
}

// settleStagedKeys promotes the staged key of the first trusted CA. It deletes those of untrusted CAs that are obsolete.
func (l *Live) settleStagedKeys(obsolete func(staged *CA) bool) error {
	now := l.current.Load()
	if len(now.keys.staged) == 0 {
		return nil
	}
	var err error
	for _, staged := range now.keys.staged {
		signs := staged.cert.Equal(now.trusted[0])
		trusted := staged.Pin().Find(now.trusted) != nil
		if signs {
			if err := l.writeSigningKey(staged); err != nil {
				return err
			}
		}
		if signs || (!trusted && obsolete(staged)) {
			err = errors.Join(err, os.Remove(l.stagedPath(staged)))
		}
	}
	return errors.Join(err, l.publish(now.identity))
}

func (l *Live) writeSigningKey(ca *CA) error {
	keyPEM, err := ca.KeyPEM()
	if err != nil {
		return err
	}
	return atomicfile.WriteDurable(filepath.Join(l.dir, caKeyFile), keyPEM, 0o600)
}

func (l *Live) stagedPath(ca *CA) string {
	return filepath.Join(l.dir, fmt.Sprintf("%s%.16s%s", stagedPrefix, ca.Pin(), stagedSuffix))
}

// HeldKeys returns the keys of HeldCAs in PEM, the signer's first.
func (l *Live) HeldKeys() ([]byte, error) {
	var keys []byte
	for _, ca := range l.HeldCAs() {
		keyPEM, err := ca.KeyPEM()
		if err != nil {
			return nil, err
		}
		keys = append(keys, keyPEM...)
	}
	return keys, nil
}

// FindCA returns the CA that a certificate forms with one of the keys that HeldKeys returned, or nil.
func FindCA(cert *x509.Certificate, keys []byte) *CA {
	for _, block := range decodeBlocks(keys) {
		key, err := parseKeyBlock(block)
		if err == nil && findCertificateOfKey([]*x509.Certificate{cert}, key) != nil {
			return &CA{cert: cert, key: key, certPEM: EncodeCertificates(cert)}
		}
	}
	return nil
}
