package enroll

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/ops/host/fspath"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// pendingKeyFile holds a key from before the request until its certificate is stored.
const pendingKeyFile = "join-key.pem"

// tlsDir is one daemon's directory of certificates during a join.
type tlsDir struct {
	path string
	// identity is what the directory held before; nil if nothing usable.
	identity *pki.Identity
	key      *pki.HostKey
	csr      []byte
	// created lists the files and directories that this join made, innermost first.
	created []string
}

// inspect refuses a directory that belongs to another cluster or to another name.
func (d *tlsDir) inspect(request Request) error {
	if d.path == "" {
		return errors.New("join: no directory is given for the certificates")
	}
	identity, err := pki.Load(d.path)
	if err != nil {
		_, pendingErr := os.Stat(filepath.Join(d.path, pendingKeyFile))
		wasInterrupted := pendingErr == nil
		if errors.Is(err, fs.ErrNotExist) || wasInterrupted {
			return nil
		}
		return fmt.Errorf("%w; delete that directory to join with new keys", err)
	}
	authorities, err := pki.ParseCertificates(identity.CAPEM)
	if err != nil {
		return err
	}
	if request.Token.CAPin.Find(authorities) == nil {
		return fmt.Errorf("this host belongs to another cluster: the CA in %s is not the one that the token pins; "+
			"to leave that cluster, stop the daemon and delete %s", d.path, filepath.Dir(d.path))
	}
	if identity.Name() != request.Name {
		return fmt.Errorf("this host has joined as %s, not as %s; to rename it, run `muster hosts remove %s`, stop the daemon and delete %s",
			identity.Name(), request.Name, identity.Name(), filepath.Dir(d.path))
	}
	d.identity = identity
	return nil
}

// prepareKey chooses the caller's key, or that of an interrupted join, or the present key unless that is revoked, or a new key.
func (d *tlsDir) prepareKey(revoked bool) error {
	keyPEM, err := os.ReadFile(filepath.Join(d.path, pendingKeyFile))
	switch {
	case d.key != nil:
		err = d.makeDirs()
	case err == nil:
		d.key, err = pki.ParseHostKey(keyPEM)
	case !errors.Is(err, fs.ErrNotExist):
	case d.identity != nil && !revoked:
		d.key, err = pki.ParseHostKey(d.identity.KeyPEM)
	default:
		err = d.createKey()
	}
	if err != nil {
		return fmt.Errorf("prepare a key in %s: %w", d.path, err)
	}
	d.csr, err = d.key.CSR()
	return err
}

func (d *tlsDir) createKey() (err error) {
	if d.key, err = pki.NewHostKey(); err != nil {
		return err
	}
	file := filepath.Join(d.path, pendingKeyFile)
	for path := file; isMissing(path); path = filepath.Dir(path) {
		d.created = append(d.created, path)
	}
	if err := d.makeDirs(); err != nil {
		return err
	}
	return atomicfile.WriteDurable(file, d.key.PEM(), 0o600)
}

func (d *tlsDir) makeDirs() error {
	// Users reach the agent's socket through the parent.
	if err := os.MkdirAll(filepath.Dir(d.path), 0o755); err != nil {
		return err
	}
	return os.MkdirAll(d.path, 0o700)
}

func isMissing(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// discardNewKeys undoes createKey. It goes backwards, because a directory that the first made may hold the second.
func discardNewKeys(dirs []*tlsDir) error {
	var errs []error
	for i := len(dirs) - 1; i >= 0; i-- {
		for _, path := range dirs[i].created {
			errs = append(errs, fspath.RemoveIfPresent(path))
		}
	}
	return errors.Join(errs...)
}

func (d *tlsDir) saveIdentity(caPEM, certPEM []byte) error {
	identity, err := pki.NewIdentity(caPEM, certPEM, d.key.PEM())
	if err != nil {
		return fmt.Errorf("the certificate that the cluster issued: %w", err)
	}
	if err := identity.Save(d.path); err != nil {
		return err
	}
	return fspath.RemoveIfPresent(filepath.Join(d.path, pendingKeyFile))
}

func (d *tlsDir) saveController(answer *apiv1.EnrollResponse) error {
	ca, err := pki.ParseCA(answer.CaPem, answer.CaKeyPem)
	if err != nil {
		return fmt.Errorf("the CA that the cluster sent: %w", err)
	}
	if err := ca.Save(d.path); err != nil {
		return err
	}
	return d.saveIdentity(answer.CaPem, answer.ControllerCertificate)
}
