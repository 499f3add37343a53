package backup

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/backup/internal/teststate"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const secretScript = "#!/bin/sh\ntrain --token=very-secret-token\n"

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func smallSource(t *testing.T, level uint32) Source {
	state := teststate.New(t, "cluster-1", level)
	state.Submit(secretScript)
	ca := CAFiles{CertificatePEM: []byte("the certificate"), KeyPEM: []byte("the private key")}
	return Source{View: state.View(), CA: ca, Controller: "c1", Time: teststate.Epoch}
}

// largeSource does not compress, and fills several frames.
func largeSource(t *testing.T) Source {
	state := teststate.New(t, "cluster-1", fsm.MaxLevel)
	for range 6 {
		script := make([]byte, 150<<10)
		rand.Read(script)
		state.Submit(string(script))
	}
	return Source{View: state.View(), Controller: "c1", Time: teststate.Epoch}
}

func archiveOf(source Source, key *apiv1.BackupKey) []byte {
	var archive bytes.Buffer
	must(Write(&archive, source, key))
	return archive.Bytes()
}

func snapshotOf(t *testing.T, view *fsm.View) []byte {
	var snapshot bytes.Buffer
	if err := view.WriteSnapshot(&snapshot); err != nil {
		t.Fatal(err)
	}
	return snapshot.Bytes()
}

// expectRefusal demands the same cause with and without the key.
func expectRefusal(t *testing.T, archive []byte, key *RecoveryKey, cause error, what string, position int) {
	t.Helper()
	if _, err := Check(bytes.NewReader(archive)); !errors.Is(err, cause) {
		t.Fatalf("%s %d: Check says %v, want %v", what, position, err, cause)
	}
	if contents, err := Load(bytes.NewReader(archive), key, LoadOptions{}); !errors.Is(err, cause) || contents != nil {
		t.Fatalf("%s %d: Load says %v, want %v", what, position, err, cause)
	}
}

func TestLoadReturnsWhatWasWritten(t *testing.T) {
	key := must(NewRecoveryKey())
	for _, source := range []Source{smallSource(t, 7), smallSource(t, fsm.MaxLevel), largeSource(t)} {
		archive := archiveOf(source, key.BackupKey())
		contents := must(Load(bytes.NewReader(archive), key, LoadOptions{ClusterID: "cluster-1"}))
		if !bytes.Equal(snapshotOf(t, contents.Machine.Publish()), snapshotOf(t, source.View)) {
			t.Error("the state differs")
		}
		if !bytes.Equal(contents.CA.KeyPEM, source.CA.KeyPEM) || !bytes.Equal(contents.CA.CertificatePEM, source.CA.CertificatePEM) {
			t.Errorf("the CA is %q", contents.CA)
		}
		header := must(Check(bytes.NewReader(archive)))
		if header != contents.Manifest.Header || header.Counts.Jobs != source.View.JobCount() || header.Level != source.View.Level() {
			t.Errorf("the header is %+v, the manifest %+v", header, contents.Manifest)
		}
		if members := contents.Manifest.Members; len(members) != 2 || members[1].RaftAddress != "c2:7801" {
			t.Errorf("the members are %v", members)
		}
	}
}

func TestArchiveShowsNoSecret(t *testing.T) {
	key := must(NewRecoveryKey())
	archive := archiveOf(smallSource(t, fsm.MaxLevel), key.BackupKey())
	for _, secret := range []string{"very-secret-token", "the private key", "c2:7801", key.Secret(), string(key.authentication)} {
		if bytes.Contains(archive, []byte(secret)) {
			t.Errorf("the archive shows %q", secret)
		}
	}
}

func TestEveryTruncationIsRefusedAsSuch(t *testing.T) {
	key := must(NewRecoveryKey())
	archive := archiveOf(smallSource(t, fsm.MaxLevel), key.BackupKey())
	for length := 1; length < len(archive); length++ {
		expectRefusal(t, archive[:length], key, ErrTruncated, "length", length)
	}
}

func TestEveryFlippedBitIsRefusedAsDamage(t *testing.T) {
	key := must(NewRecoveryKey())
	archive := archiveOf(smallSource(t, fsm.MaxLevel), key.BackupKey())
	for position := range archive {
		damaged := slices.Clone(archive)
		damaged[position] ^= 1 << (position % 8)
		if archive[position] == '\n' {
			damaged = append(damaged, '\n') // a header whose last line has no end looks truncated
		}
		expectRefusal(t, damaged, key, ErrDamaged, "byte", position)
	}
	expectRefusal(t, append(archive, 0), key, ErrDamaged, "extra byte", len(archive))
}

func TestMissingOrReorderedFramesAreRefused(t *testing.T) {
	key := must(NewRecoveryKey())
	archive := archiveOf(largeSource(t), key.BackupKey())
	_, frames, _ := openFrames(bytes.NewReader(archive))
	const size = framePrefix + frameData + frameSuffix
	head, body := archive[:frames.offset], archive[frames.offset:]
	expectRefusal(t, slices.Concat(head, body[:size], body[2*size:]), key, ErrDamaged, "missing frame", 2)
	expectRefusal(t, slices.Concat(head, body[size:2*size], body[:size], body[2*size:]), key, ErrDamaged, "swapped frame", 1)
	expectRefusal(t, slices.Concat(head, body[:size]), key, ErrTruncated, "end after frame", 1)
}

func TestOtherFilesAreNotBackups(t *testing.T) {
	key := must(NewRecoveryKey())
	for i, content := range []string{"", "x", "#!/bin/sh\necho hello, world\n", strings.Repeat("\x00", 1<<16), "age-encryption.org/v1\n"} {
		expectRefusal(t, []byte(content), key, ErrNotBackup, "file", i)
	}
}

func TestNewerArchivesAreRefusedAsNewer(t *testing.T) {
	key := must(NewRecoveryKey())
	var newerFormat bytes.Buffer
	must(writeHeader(&newerFormat, Header{Format: Format + 1}))
	expectRefusal(t, newerFormat.Bytes(), key, ErrNewerFormat, "format", Format+1)

	var newerLevel bytes.Buffer
	must(writeHeader(&newerLevel, Header{Format: Format, Level: fsm.MaxLevel + 1, Recipient: key.Recipient()}))
	if _, err := Load(&newerLevel, key, LoadOptions{}); !errors.Is(err, ErrNewerFormat) {
		t.Errorf("a higher feature level: %v", err)
	}
}

func TestForeignArchivesAreRefusedWithTheCause(t *testing.T) {
	key, other := must(NewRecoveryKey()), must(NewRecoveryKey())
	source := smallSource(t, fsm.MaxLevel)
	// Whoever has only the public half can encrypt, and can compute every checksum.
	publicHalfOnly := &apiv1.BackupKey{Recipient: key.Recipient(), AuthenticationKey: other.authentication}
	for _, test := range []struct {
		writtenWith *apiv1.BackupKey
		clusterID   string
		cause       error
	}{
		{other.BackupKey(), "", ErrWrongKey},
		{key.BackupKey(), "cluster-2", ErrOtherCluster},
		{publicHalfOnly, "", ErrForged},
	} {
		archive := archiveOf(source, test.writtenWith)
		if _, err := Load(bytes.NewReader(archive), key, LoadOptions{ClusterID: test.clusterID}); !errors.Is(err, test.cause) {
			t.Errorf("got %v, want %v", err, test.cause)
		}
	}
}

func loadSections(t *testing.T, change func(manifest *Manifest), extra ...section) error {
	key := must(NewRecoveryKey())
	source := smallSource(t, fsm.MaxLevel)
	manifest := newManifest(source, key.Recipient())
	change(&manifest)
	var archive bytes.Buffer
	sections := slices.Insert(must(sectionsOf(manifest, source)), 1, extra...)
	if err := writeArchive(&archive, manifest.Header, sections, key.BackupKey()); err != nil {
		t.Fatal(err)
	}
	_, err := Load(&archive, key, LoadOptions{})
	return err
}

func TestSectionsOfLaterReleasesAreSkipped(t *testing.T) {
	if err := loadSections(t, func(*Manifest) {}, bytesSection("history", make([]byte, 1<<20))); err != nil {
		t.Error(err)
	}
}

func TestStateMustMatchTheManifestsDigest(t *testing.T) {
	if err := loadSections(t, func(m *Manifest) { m.Digest = "0123456789abcdef" }); !errors.Is(err, ErrDamaged) {
		t.Errorf("got %v", err)
	}
}

type failingReader struct{ err error }

func (r failingReader) Read([]byte) (int, error) { return 0, r.err }

func TestReadErrorIsNotBlamedOnTheArchive(t *testing.T) {
	key := must(NewRecoveryKey())
	archive := archiveOf(largeSource(t), key.BackupKey())
	broken := errors.New("connection reset")
	_, err := Load(io.MultiReader(bytes.NewReader(archive[:len(archive)/2]), failingReader{broken}), key, LoadOptions{})
	if err != broken {
		t.Errorf("got %v", err)
	}
}

// The fixture is never written again: every later release has to open it.
func TestFormat1StaysReadable(t *testing.T) {
	key := must(ParseRecoveryKey(string(must(os.ReadFile("testdata/format1.key")))))
	contents := must(Load(bytes.NewReader(must(os.ReadFile("testdata/format1.mbak"))), key, LoadOptions{ClusterID: "cluster-1"}))
	view := contents.Machine.Publish()
	if script := view.Blob(view.Job(1).GetSpec().GetScriptBlob()).GetData(); string(script) != secretScript {
		t.Errorf("the script of job 1 is %q", script)
	}
	manifest := contents.Manifest
	if manifest.Format != 1 || manifest.ClusterName != "lab" || manifest.Level != 7 || !manifest.Time.Equal(teststate.Epoch) {
		t.Errorf("the manifest is %+v", manifest)
	}
	if string(contents.CA.KeyPEM) != "the private key" {
		t.Errorf("the CA's key is %q", contents.CA.KeyPEM)
	}
}

func TestKeyIsFoundHoweverItWasSaved(t *testing.T) {
	key := must(NewRecoveryKey())
	secret := key.Secret()
	for _, text := range []string{
		secret,
		"\ufeff# public key: " + key.Recipient() + "\r\n" + secret + "\r\n",
		"Recovery key: \"" + strings.ToLower(secret) + "\"\n\nmuster join abc\n",
		"\xff\xfe" + strings.Join(strings.Split(secret, ""), "\x00") + "\x00",
		secret + "\n" + secret,
	} {
		if parsed, err := ParseRecoveryKey(text); err != nil || !bytes.Equal(parsed.authentication, key.authentication) {
			t.Errorf("%q: %v", text, err)
		}
	}
	for text, want := range map[string]string{
		"":                     "no recovery key",
		key.Recipient():        "public half",
		secret[:len(secret)-1]: "mistyped",
		secret + " " + must(NewRecoveryKey()).Secret(): "2 different",
	} {
		_, err := ParseRecoveryKey(text)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), secret[20:40]) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func TestControllerBacksUpAsMuchOfTheCAAsItHas(t *testing.T) {
	controller := Controller{Name: "c1", TLSDir: t.TempDir()}
	ca := must(pki.NewCA("lab"))
	if err := ca.Save(controller.TLSDir); err != nil {
		t.Fatal(err)
	}
	files := must(controller.Source(nil, teststate.Epoch)).CA
	if must(pki.ParseCA(files.CertificatePEM, files.KeyPEM)).Pin() != ca.Pin() {
		t.Error("the backup has another CA")
	}
	if err := os.Remove(filepath.Join(controller.TLSDir, "ca-key.pem")); err != nil {
		t.Fatal(err)
	}
	files = must(controller.Source(nil, teststate.Epoch)).CA
	if !bytes.Equal(files.CertificatePEM, ca.PEM()) || files.KeyPEM != nil {
		t.Errorf("without the key the backup has %q", files)
	}
}
