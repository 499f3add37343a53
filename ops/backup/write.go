package backup

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// CAFiles is the content of a controller's ca.pem and ca-key.pem. Either may be missing.
type CAFiles struct {
	CertificatePEM []byte
	KeyPEM         []byte
}

// findSignerPin returns the pin of the key's CA. Without a key it is that of the first CA, which is the one that signs.
func (f CAFiles) findSignerPin() string {
	if ca, err := pki.ParseCA(f.CertificatePEM, f.KeyPEM); err == nil {
		return ca.Pin().String()
	}
	if trusted, _ := pki.ParseCertificates(f.CertificatePEM); len(trusted) > 0 {
		return pki.PinOf(trusted[0]).String()
	}
	return ""
}

// Source is what goes into a backup.
type Source struct {
	// View is immutable, so writing it holds no lock and does not delay Apply.
	View *fsm.View
	CA   CAFiles
	// History may be nil.
	History History
	// Controller, Time and Scheduled go into the Header.
	Controller string
	Time       time.Time
	Scheduled  bool
}

// Header returns the header that an archive of the source has under a key.
func (s Source) Header(key *apiv1.BackupKey) Header { return newManifest(s, key.GetRecipient()).Header }

// Write streams an archive to w. It uses one CPU, and a few MiB whatever the size of the state.
func Write(w io.Writer, source Source, key *apiv1.BackupKey) (Header, error) {
	manifest := newManifest(source, key.GetRecipient())
	sections, err := sectionsOf(manifest, source)
	if err != nil {
		return Header{}, err
	}
	return manifest.Header, writeArchive(w, manifest.Header, sections, key)
}

func sectionsOf(manifest Manifest, source Source) ([]section, error) {
	encoded, err := json.Marshal(manifest)
	if err != nil {
		return nil, fmt.Errorf("encode the manifest: %w", err)
	}
	sections := []section{bytesSection(manifestSection, encoded)}
	if len(source.CA.CertificatePEM) > 0 {
		sections = append(sections, bytesSection(caCertificateSection, source.CA.CertificatePEM))
	}
	if len(source.CA.KeyPEM) > 0 {
		sections = append(sections, bytesSection(caKeySection, source.CA.KeyPEM))
	}
	sections = append(sections, section{stateSection, source.View.WriteSnapshot})
	if source.History != nil && HasHistory(source.View) {
		sections = append(sections, section{historySection, func(w io.Writer) error { return source.History.WriteHistory(w, source.View) }})
	}
	return sections, nil
}

func writeArchive(w io.Writer, header Header, sections []section, key *apiv1.BackupKey) error {
	//lint:ignore SA1019 Stored recovery keys are X25519.
	recipient, err := age.ParseX25519Recipient(key.GetRecipient())
	if err != nil {
		return errors.New("the public half of the recovery key is not an age X25519 recipient")
	}
	if len(key.AuthenticationKey) != sha256.Size {
		return fmt.Errorf("the authentication key has %d bytes, not %d", len(key.AuthenticationKey), sha256.Size)
	}
	headerSum, err := writeHeader(w, header)
	if err != nil {
		return err
	}
	frames := newFrameWriter(w, key.AuthenticationKey, headerSum)
	encrypter, err := age.Encrypt(frames, recipient)
	if err != nil {
		return err
	}
	// The fastest level on one goroutine leaves the other CPUs to the controller's real work.
	compressor, err := zstd.NewWriter(encrypter, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	if err != nil {
		return err
	}
	if err := writeSections(compressor, sections); err != nil {
		return err
	}
	for _, layer := range []io.Closer{compressor, encrypter, frames} {
		if err := layer.Close(); err != nil {
			return err
		}
	}
	return nil
}
