// Package registry runs Debian's docker-registry on loopback for tests, with password authentication, and pushes images to it.
//
// It is not meant for other programs.
package registry

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
	"github.com/muster-hpc/muster/node/image/imagespec"
)

// The registry's only login.
const (
	User     = "tester"
	Password = "registry-test-password"
	// passwordHash is the output of "htpasswd -nbB -C 4".
	passwordHash = "$2y$04$GZM3hFxblKVwT25HhoEkSO.b9Lxz0oDHeU4IOLnE3Pux82IoYU6Te"
)

const configuration = `version: 0.1
log: {level: info}
storage: {filesystem: {rootdirectory: %[1]s/data}}
http: {addr: "127.0.0.1:0", secret: test}
auth: {htpasswd: {realm: test, path: %[1]s/htpasswd}}
`

var listening = regexp.MustCompile(`listening on (127\.0\.0\.1:\d+)`)

// Registry is a running registry.
type Registry struct {
	// Host is "127.0.0.1:PORT".
	Host string
	// Stop ends the registry. The end of the test does so too.
	Stop func()
	log  string
}

// Start starts a registry, or skips the test if the machine has none.
func Start(t testing.TB) *Registry {
	t.Helper()
	program, err := exec.LookPath("docker-registry")
	if err != nil {
		t.Skip("needs docker-registry; .ci/install-containers installs it")
	}
	dir := t.TempDir()
	fatal.On(t, os.WriteFile(filepath.Join(dir, "htpasswd"), []byte(User+":"+passwordHash+"\n"), 0o600))
	fatal.On(t, os.WriteFile(filepath.Join(dir, "config.yml"), fmt.Appendf(nil, configuration, dir), 0o600))
	log, err := os.Create(filepath.Join(dir, "log"))
	fatal.On(t, err)
	defer log.Close()

	server := exec.Command(program, "serve", filepath.Join(dir, "config.yml"))
	server.Stdout, server.Stderr = log, log
	fatal.On(t, server.Start())
	r := &Registry{log: log.Name(), Stop: sync.OnceFunc(func() {
		_ = server.Process.Kill()
		_ = server.Wait()
	})}
	t.Cleanup(r.Stop)
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		if match := listening.FindStringSubmatch(r.Log(t)); match != nil {
			r.Host = match[1]
			return r
		}
	}
	t.Fatalf("the registry does not listen:\n%s", r.Log(t))
	return nil
}

// Log returns what the registry has logged, which includes each request.
func (r *Registry) Log(t testing.TB) string {
	t.Helper()
	text, err := os.ReadFile(r.log)
	fatal.On(t, err)
	return string(text)
}

// Credentials returns a line for enroot's .credentials file.
func (r *Registry) Credentials(password string) string {
	return fmt.Sprintf("machine %s login %s password %s\n", r.Host, User, password)
}

// Push stores a directory as an image of one layer under a name such as "team/app:v1", and returns the image's digest.
func (r *Registry) Push(t testing.TB, repositoryAndTag, dir string, config imagespec.Config) string {
	t.Helper()
	archive, err := os.Create(filepath.Join(t.TempDir(), "layer.tar.gz"))
	fatal.On(t, err)
	defer os.Remove(archive.Name())
	fatal.On(t, errors.Join(writeLayer(archive, dir), archive.Close()))
	layer, err := tarball.LayerFromFile(archive.Name())
	fatal.On(t, err)
	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{
		OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{Env: config.Env, Entrypoint: config.Entrypoint, Cmd: config.Cmd, WorkingDir: config.WorkingDir},
	})
	fatal.On(t, err)
	image, err = mutate.AppendLayers(image, layer)
	fatal.On(t, err)
	tag, err := name.NewTag(r.Host + "/" + repositoryAndTag)
	fatal.On(t, err)
	fatal.On(t, remote.Write(tag, image, remote.WithAuth(&authn.Basic{Username: User, Password: Password})))
	digest, err := image.Digest()
	fatal.On(t, err)
	return digest.String()
}

// writeLayer does not compress, because tests have little processor time.
func writeLayer(file io.Writer, dir string) error {
	compressed, err := gzip.NewWriterLevel(file, gzip.NoCompression)
	if err != nil {
		return err
	}
	archive := tar.NewWriter(compressed)
	return errors.Join(archive.AddFS(os.DirFS(dir)), archive.Close(), compressed.Close())
}

// BusyboxRoot returns a new directory with a static busybox and its commands in /bin, or skips the test if the machine has none.
func BusyboxRoot(t testing.TB) string {
	t.Helper()
	program, err := exec.LookPath("busybox")
	if err != nil {
		t.Skip("needs busybox-static; .ci/install-containers installs it")
	}
	root := t.TempDir()
	for _, dir := range []string{"", "bin", "etc", "tmp"} {
		fatal.On(t, os.MkdirAll(filepath.Join(root, dir), 0o755))
		fatal.On(t, os.Chmod(filepath.Join(root, dir), 0o755))
	}
	content, err := os.ReadFile(program)
	fatal.On(t, err)
	fatal.On(t, os.WriteFile(filepath.Join(root, "bin", "busybox"), content, 0o755))
	commands, err := exec.Command(program, "--list").Output()
	fatal.On(t, err)
	for command := range strings.FieldsSeq(string(commands)) {
		if err := os.Symlink("busybox", filepath.Join(root, "bin", command)); !errors.Is(err, fs.ErrExist) {
			fatal.On(t, err)
		}
	}
	return root
}
