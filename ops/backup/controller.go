package backup

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Controller is a controller as the author of backups.
type Controller struct {
	Name string
	// TLSDir holds its ca.pem and, if it has the CA's key, ca-key.pem.
	TLSDir string
	// History is its history store; nil leaves the archived jobs out.
	History History
}

// Source returns what a backup of the view holds. The CA is read each time, because it can be rotated.
func (c Controller) Source(view *fsm.View, now time.Time) (Source, error) {
	ca, err := readCAFiles(c.TLSDir)
	if err != nil {
		return Source{}, fmt.Errorf("read the CA for the backup: %w", err)
	}
	return Source{View: view, CA: ca, History: c.History, Controller: c.Name, Time: now}, nil
}

// WriteBackup writes the backup that an admin asked for.
func (c Controller) WriteBackup(w io.Writer, view *fsm.View, key *apiv1.BackupKey) error {
	source, err := c.Source(view, clustertime.Now())
	if err != nil {
		return err
	}
	_, err = Write(w, source, key)
	return err
}

func readCAFiles(dir string) (CAFiles, error) {
	ca, err := pki.LoadCA(dir)
	if errors.Is(err, pki.ErrNoCA) {
		certificate, err := os.ReadFile(filepath.Join(dir, "ca.pem"))
		if errors.Is(err, fs.ErrNotExist) {
			return CAFiles{}, nil
		}
		return CAFiles{CertificatePEM: certificate}, err
	}
	if err != nil {
		return CAFiles{}, err
	}
	key, err := ca.KeyPEM()
	return CAFiles{CertificatePEM: ca.PEM(), KeyPEM: key}, err
}
