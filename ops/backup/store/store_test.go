package store_test

import (
	"bytes"
	"crypto/rand"
	"encoding/pem"
	"errors"
	"io"
	"io/fs"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/backup"
	"github.com/muster-hpc/muster/ops/backup/internal/teststate"
	"github.com/muster-hpc/muster/ops/backup/s3test"
	"github.com/muster-hpc/muster/ops/backup/store"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func put(t *testing.T, s store.Store, name string, data []byte) {
	t.Helper()
	size, err := s.Put(t.Context(), name, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
	if err != nil || size != int64(len(data)) {
		t.Fatalf("put %s: %d of %d bytes, %v", name, size, len(data), err)
	}
}

func readAll(content io.ReadCloser, err error) []byte {
	defer must(content, err).Close()
	return must(io.ReadAll(content))
}

func archiveOf(state *teststate.State, at time.Time) []byte {
	var archive bytes.Buffer
	must(backup.Write(&archive, backup.Source{View: state.View(), Controller: "c1", Time: at}, must(backup.NewRecoveryKey()).BackupKey()))
	return archive.Bytes()
}

func expectError(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestDirectory(t *testing.T) { testStore(t, t.TempDir(), store.S3Options{}) }

func TestS3(t *testing.T) {
	server := s3test.Start(t)
	testStore(t, server.URL("site"), server.Options())
	t.Run("errors name the cause and no secret", func(t *testing.T) { testS3Errors(t, server) })
	t.Run("a private CA is trusted only if given", func(t *testing.T) { testS3WithTLS(t, server) })
	t.Run("the standard variables are enough", func(t *testing.T) {
		for _, variable := range server.Environment() {
			name, value, _ := strings.Cut(variable, "=")
			t.Setenv(name, value)
		}
		put(t, must(store.Open(server.URL("variables"), store.S3Options{})), "a", []byte("a"))
	})
}

// testStore holds both kinds of store to the same behaviour.
func testStore(t *testing.T, root string, options store.S3Options) {
	ctx := t.Context()
	t.Run("a failed write changes nothing", func(t *testing.T) {
		s := must(store.Open(root+"/atomic", options))
		for _, size := range []int{1000, 17 << 20} { // one request, and a multipart upload
			data := make([]byte, size)
			rand.Read(data)
			put(t, s, "a", data)
			_, err := s.Put(ctx, "a", func(w io.Writer) error {
				must(w.Write(data[1:]))
				return io.ErrUnexpectedEOF
			})
			if !errors.Is(err, io.ErrUnexpectedEOF) {
				t.Errorf("the failed write returns %v", err)
			}
			if objects := must(s.List(ctx)); len(objects) != 1 || !bytes.Equal(readAll(s.Get(ctx, "a")), data) {
				t.Errorf("after the failed write of %d bytes the store has %v", size, objects)
			}
		}
		if err := errors.Join(s.Delete(ctx, "a"), s.Delete(ctx, "a")); err != nil {
			t.Error(err)
		}
		if _, err := s.Get(ctx, "a"); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("a deleted object: %v", err)
		}
	})
	t.Run("only a complete archive is saved", func(t *testing.T) {
		archive := archiveOf(teststate.New(t, "cluster-1", fsm.MaxLevel), teststate.Epoch)
		target := must(store.OpenTarget(ctx, root+"/saved/b.mbak", options))
		must(target.Save(ctx, bytes.NewReader(archive)))
		if _, err := target.Save(ctx, bytes.NewReader(archive[:len(archive)-1])); !errors.Is(err, backup.ErrTruncated) {
			t.Errorf("a truncated stream: %v", err)
		}
		content, _, err := store.OpenBackup(ctx, root+"/saved/b.mbak", options)
		if !bytes.Equal(readAll(content, err), archive) {
			t.Error("the saved archive differs")
		}
	})
	t.Run("a directory or prefix stands for its newest backup", func(t *testing.T) {
		location := root + "/series"
		state := teststate.New(t, "cluster-1", fsm.MaxLevel)
		target := must(store.OpenTarget(ctx, location+"/", options))
		must(target.Save(ctx, bytes.NewReader(archiveOf(state, teststate.Epoch))))
		state.Submit("#!/bin/sh\n")
		newest := must(target.Save(ctx, bytes.NewReader(archiveOf(state, teststate.Epoch.Add(-time.Hour))))) // the clock went back
		s := must(store.Open(location, options))
		put(t, s, "notes.txt", []byte("no backup"))
		put(t, must(store.Open(location+"-other", options)), "broken.mbak", nil)
		if archives := must(store.ListArchives(ctx, s)); len(archives) != 2 {
			t.Errorf("the list is %v", archives)
		}
		open := func() (string, error) {
			content, opened, err := store.OpenBackup(ctx, location, options)
			if err == nil {
				content.Close()
			}
			return opened, err
		}
		if opened, err := open(); opened != newest.Location {
			t.Errorf("opened %s (%v), want %s", opened, err, newest.Location)
		}
		put(t, s, "later.mbak", []byte("muster-backup 1\n"))
		_, err := open()
		expectError(t, err, "later.mbak: the backup is truncated")
		put(t, s, "later.mbak", archiveOf(teststate.New(t, "cluster-2", fsm.MaxLevel), teststate.Epoch))
		_, err = open()
		expectError(t, err, "several clusters")
	})
}

func testS3Errors(t *testing.T, server *s3test.Server) {
	withCredentials := func(text string) store.S3Options {
		file := filepath.Join(t.TempDir(), "credentials")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return store.S3Options{Endpoint: server.Endpoint, CredentialsFile: file}
	}
	const secret = "hunter2"
	for _, test := range []struct {
		location string
		options  store.S3Options
		want     string
	}{
		{"s3://missing/x", server.Options(), "the bucket missing does not exist"},
		{"s3://me:" + secret + "@backups/x", server.Options(), "invalid S3 bucket name"},
		{server.URL("x"), withCredentials("[default]\naws_access_key_id=me\naws_secret_access_key=" + secret), "rejects the credentials"},
		{server.URL("x"), withCredentials(secret + "\n"), "needs a section [default]"},
		{server.URL("x"), store.S3Options{Endpoint: server.Endpoint, CredentialsFile: "/missing"}, "/missing: no such file"},
		{server.URL("x"), store.S3Options{Endpoint: strings.Replace(server.Endpoint, "//", "//me:"+secret+"@", 1)}, "without credentials"},
	} {
		s, err := store.Open(test.location, test.options)
		if err == nil {
			_, err = s.Put(t.Context(), "a", func(io.Writer) error { return nil })
		}
		expectError(t, err, test.want)
		if err != nil && strings.Contains(err.Error(), secret) {
			t.Errorf("the error shows the secret: %v", err)
		}
	}
}

func testS3WithTLS(t *testing.T, server *s3test.Server) {
	proxy := httputil.NewSingleHostReverseProxy(must(url.Parse(server.Endpoint)))
	front := httptest.NewTLSServer(proxy)
	defer front.Close()
	options := server.Options()
	options.Endpoint = front.URL
	_, err := must(store.Open(server.URL("tls"), options)).List(t.Context())
	expectError(t, err, "--s3-ca-file")

	options.CAFile = filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(options.CAFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: front.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	put(t, must(store.Open(server.URL("tls"), options)), "a", []byte("a"))
}

func TestFilesArePrivateAndNeverReplaceOtherFiles(t *testing.T) {
	directory := store.Directory{Path: filepath.Join(t.TempDir(), "new")}
	put(t, directory, "recovery.key", []byte("AGE-SECRET-KEY-1..."))
	for name, want := range map[string]fs.FileMode{"": 0o700, "recovery.key": 0o600} {
		if mode := must(os.Stat(directory.Location(name))).Mode().Perm(); mode != want {
			t.Errorf("%q has mode %o, want %o", name, mode, want)
		}
	}
	_, err := store.OpenTarget(t.Context(), directory.Location("recovery.key"), store.S3Options{})
	expectError(t, err, "exists and is not a backup")
}

func TestPartialFileOfAKilledWriterIsRemoved(t *testing.T) {
	directory := store.Directory{Path: t.TempDir()}
	abandoned, active := directory.Location(".muster-backup-partial-1"), directory.Location(".muster-backup-partial-2")
	yesterday := time.Now().Add(-24 * time.Hour)
	if err := errors.Join(os.WriteFile(abandoned, nil, 0o600), os.WriteFile(active, nil, 0o600), os.Chtimes(abandoned, yesterday, yesterday)); err != nil {
		t.Fatal(err)
	}
	put(t, directory, "a", nil)
	if left := must(filepath.Glob(directory.Location(".muster*"))); len(left) != 1 || left[0] != active {
		t.Errorf("left are %v", left)
	}
}
