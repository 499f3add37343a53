package imagecache

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/go-containerregistry/pkg/compression"
	"github.com/google/go-containerregistry/pkg/name"
	memory "github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/muster-hpc/muster/node/image/imagespec"
	"github.com/muster-hpc/muster/node/rights"
)

const mebibyte = 1 << 20

// program is muster-container, built from this tree.
var program string

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "imagecache")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	program = filepath.Join(dir, "muster-container")
	output, err := exec.Command("go", "build", "-buildvcs=false", "-o", program, "github.com/muster-hpc/muster/cmd/muster-container").CombinedOutput()
	if err := errors.Join(err, os.Chmod(dir, 0o755), os.Chmod(program, 0o755)); err != nil {
		log.Fatalf("build muster-container: %v\n%s", err, output)
	}
	m.Run()
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func checkFailure(t *testing.T, err error, cause imagespec.Cause, text string) {
	t.Helper()
	if failure, ok := errors.AsType[*imagespec.Failure](err); !ok || failure.Cause != cause || !strings.Contains(failure.Message, text) {
		t.Fatalf("got %#v, want %s with %q", err, cause, text)
	}
}

// publicDir returns a temporary directory that every user can read.
func publicDir(t testing.TB) string {
	dir := t.TempDir()
	check(t, errors.Join(os.Chmod(dir, 0o755), os.Chmod(filepath.Dir(dir), 0o755)))
	return dir
}

// testUser returns the nth ordinary user. Without root there is only one.
func testUser(n uint32) rights.User {
	if os.Geteuid() != 0 {
		return rights.User{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}
	}
	return rights.User{UID: 61500 + n, GID: 61500}
}

// node is a cache and what an agent would know.
type node struct {
	*Cache
	t     testing.TB
	home  string
	limit int64
	pins  func() []Pin
}

func newNode(t testing.TB) *node {
	n := &node{t: t, home: publicDir(t), pins: func() []Pin { return nil }}
	n.open(filepath.Join(publicDir(t), "cache", "images"))
	return n
}

func (n *node) open(dir string) {
	cache, err := Open(Options{Dir: dir, Program: program, Pinned: func() []Pin { return n.pins() }})
	check(n.t, err)
	n.Cache = cache
}

func (n *node) restart() { n.open(n.options.Dir) }

// request names an image for the first user.
func (n *node) request(reference string) Request {
	return Request{User: testUser(0), Env: []string{"HOME=" + n.home, "ENROOT_CONFIG_PATH=" + n.home}, Reference: reference, CacheBytes: n.limit}
}

func (n *node) tryUse(request Request) (image imagespec.Image, err error) {
	if request.Digest, err = n.Resolve(n.t.Context(), request); err != nil {
		return image, err
	}
	return n.Fetch(n.t.Context(), request)
}

func (n *node) use(reference string) imagespec.Image {
	n.t.Helper()
	image, err := n.tryUse(n.request(reference))
	check(n.t, err)
	return image
}

// checkCached checks which images are on disk, that nothing else is, and that exactly their space is counted.
func (n *node) checkCached(images ...imagespec.Image) {
	n.t.Helper()
	var total int64
	for _, image := range images {
		total += image.Bytes
		_, err := os.Stat(image.Root)
		check(n.t, err)
	}
	dirs, err := filepath.Glob(filepath.Join(n.options.Dir, "[0-9]*", strings.Repeat("?", 64)))
	check(n.t, err)
	if len(dirs) != len(images) || n.usedBytes != total {
		n.t.Fatalf("the cache has %q and counts %d bytes; want %d images with %d bytes", dirs, n.usedBytes, len(images), total)
	}
}

func pinOf(image imagespec.Image) Pin {
	return Pin{UID: testUser(0).UID, Digest: digestPrefix + filepath.Base(filepath.Dir(image.Root))}
}

// memoryRegistry is go-containerregistry's registry, on loopback.
type memoryRegistry struct {
	*httptest.Server
	t testing.TB
	// downloads counts requests for blobs.
	downloads atomic.Int32
	// gate holds those requests while a test has locked it.
	gate sync.RWMutex
}

func newMemoryRegistry(t testing.TB) *memoryRegistry {
	r := &memoryRegistry{t: t}
	handler := memory.New(memory.Logger(log.New(io.Discard, "", 0)))
	r.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if request.Method == http.MethodGet && strings.Contains(request.URL.Path, "/blobs/") {
			r.downloads.Add(1)
			r.gate.RLock()
			defer r.gate.RUnlock()
		}
		handler.ServeHTTP(w, request)
	}))
	t.Cleanup(r.Close)
	return r
}

// push stores an image with a layer for each name, which has a file of that name and size. The layers alternate between gzip and zstd.
func (r *memoryRegistry) push(repository string, size int, names ...string) (reference string) {
	image, err := mutate.Config(empty.Image, v1.Config{Env: []string{"IMAGE=" + repository}, WorkingDir: "/work"})
	check(r.t, err)
	for i, file := range names {
		var content bytes.Buffer
		archive := tar.NewWriter(&content)
		check(r.t, archive.WriteHeader(&tar.Header{Name: file, Mode: 0o644, Size: int64(size)}))
		_, err := archive.Write(bytes.Repeat([]byte{'x'}, size))
		check(r.t, errors.Join(err, archive.Close()))
		open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(content.Bytes())), nil }
		layer, err := tarball.LayerFromOpener(open, tarball.WithCompression([]compression.Compression{compression.GZip, compression.ZStd}[i%2]))
		check(r.t, err)
		image, err = mutate.AppendLayers(image, layer)
		check(r.t, err)
	}
	tag, err := name.NewTag(fmt.Sprintf("%s/%s", r.Listener.Addr(), repository))
	check(r.t, err)
	check(r.t, remote.Write(tag, image))
	return fmt.Sprintf("%s#%s", r.Listener.Addr(), repository)
}
