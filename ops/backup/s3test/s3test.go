package s3test

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/muster-hpc/muster/ops/backup/store"
	"github.com/muster-hpc/muster/ops/host/subprocess"
	"github.com/muster-hpc/muster/ops/host/wake"
)

const (
	// ProgramVariable names the environment variable with the path of the minio program.
	ProgramVariable = "MUSTER_TEST_MINIO"
	// installedProgram is where .ci/install-s3 puts it by default.
	installedProgram = "/opt/muster-s3/bin/minio"
	// startTimeout allows for a loaded machine.
	startTimeout = 2 * time.Minute
)

// Server is a running S3 server with one empty bucket.
type Server struct {
	// Endpoint is "http://HOST:PORT", on loopback.
	Endpoint  string
	Bucket    string
	AccessKey string
	SecretKey string
	// CredentialsFile holds the keys in the format of ~/.aws/credentials.
	CredentialsFile string
}

// Start runs a server until the test ends. It skips the test if MinIO is not installed.
func Start(t testing.TB) *Server {
	t.Helper()
	program := findProgram(t)
	dir := t.TempDir()
	address := subprocess.MustFreeAddress(t).String()
	s := &Server{
		Endpoint:        "http://" + address,
		Bucket:          "backups",
		AccessKey:       rand.Text()[:20],
		SecretKey:       rand.Text(),
		CredentialsFile: filepath.Join(dir, "credentials"),
	}
	profile := fmt.Sprintf("[default]\naws_access_key_id = %s\naws_secret_access_key = %s\n", s.AccessKey, s.SecretKey)
	must(t, os.WriteFile(s.CredentialsFile, []byte(profile), 0o600))
	log, err := os.Create(filepath.Join(dir, "log"))
	must(t, err)
	defer log.Close()
	command := exec.Command(program, "server", "--quiet", "--address", address, filepath.Join(dir, "data"))
	command.Env = []string{
		"HOME=" + dir, "MINIO_ROOT_USER=" + s.AccessKey, "MINIO_ROOT_PASSWORD=" + s.SecretKey,
		"MINIO_UPDATE=off", "MINIO_CALLHOME_ENABLE=off", "MINIO_BROWSER=off",
	}
	command.Stdout, command.Stderr = log, log
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(t, command.Start())
	t.Cleanup(func() {
		_ = command.Process.Kill() // it may have exited already
		_ = command.Wait()         // reports the kill
	})
	if err := s.createBucket(address); err != nil {
		output, _ := os.ReadFile(log.Name())
		t.Fatalf("MinIO did not start: %v\n%s", err, output)
	}
	return s
}

// URL returns the location of a prefix in the bucket.
func (s *Server) URL(prefix string) string { return "s3://" + s.Bucket + "/" + prefix }

// Options returns what package store needs to reach the server.
func (s *Server) Options() store.S3Options {
	return store.S3Options{Endpoint: s.Endpoint, CredentialsFile: s.CredentialsFile}
}

// Environment returns the standard AWS variables that point a program at the server.
func (s *Server) Environment() []string {
	return []string{
		"AWS_ENDPOINT_URL_S3=" + s.Endpoint,
		"AWS_ENDPOINT_URL=" + s.Endpoint,
		"AWS_ACCESS_KEY_ID=" + s.AccessKey,
		"AWS_SECRET_ACCESS_KEY=" + s.SecretKey,
	}
}

func findProgram(t testing.TB) string {
	t.Helper()
	for _, name := range []string{cmp.Or(os.Getenv(ProgramVariable), "minio"), installedProgram} {
		if program, err := exec.LookPath(name); err == nil {
			return program
		}
	}
	t.Skipf("needs the S3 server minio on the PATH or in $%s; .ci/install-s3 installs it", ProgramVariable)
	return ""
}

// createBucket tries until the server is ready.
func (s *Server) createBucket(address string) error {
	client, err := minio.New(address, &minio.Options{Creds: credentials.NewStaticV4(s.AccessKey, s.SecretKey, ""), MaxRetries: 1})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	for {
		err := client.MakeBucket(ctx, s.Bucket, minio.MakeBucketOptions{})
		if err == nil || minio.ToErrorResponse(err).Code == minio.BucketAlreadyOwnedByYou {
			return nil
		}
		if !wake.Sleep(ctx, 100*time.Millisecond) {
			return err
		}
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
