package registry

import (
	"bytes"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	memory "github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/muster-hpc/muster/node/image/imagespec"
	"github.com/muster-hpc/muster/proto/imageref"
)

const password = "hunter2"

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func checkFailure(t *testing.T, err error, cause imagespec.Cause, text string) {
	t.Helper()
	failure, ok := errors.AsType[*imagespec.Failure](err)
	if !ok || failure.Cause != cause || !strings.Contains(failure.Message, text) || strings.Contains(failure.Message, password) {
		t.Errorf("got %#v, want %s with %q and no password", err, cause, text)
	}
}

// newTestClient returns a client that has a login for the server and does not wait between attempts.
func newTestClient(t *testing.T, server *httptest.Server, site imagespec.Registries) *Client {
	t.Cleanup(server.Close)
	dir := t.TempDir()
	t.Setenv("ENROOT_CONFIG_PATH", dir)
	check(t, os.WriteFile(filepath.Join(dir, ".credentials"), []byte("machine 127.0.0.1 login me password "+password), 0o600))
	client, err := NewClient(t.Context(), imageref.Reference{Registry: server.Listener.Addr().String(), Repository: "app"}, site)
	check(t, err)
	client.backoff = time.Millisecond
	return client
}

// serve answers the version check itself.
func serve(t *testing.T, handler http.HandlerFunc) *Client {
	return newTestClient(t, httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v2/" {
			handler(w, r)
		}
	})), imagespec.Registries{})
}

func TestEachNodeSelectsItsPlatformFromOneDigest(t *testing.T) {
	client := newTestClient(t, httptest.NewServer(memory.New(memory.Logger(log.New(io.Discard, "", 0)))), imagespec.Registries{})
	var index v1.ImageIndex = empty.Index
	var lastImage v1.Hash
	for _, platform := range []v1.Platform{{OS: "linux", Architecture: "amd64", Variant: "v3"}, {OS: "linux", Architecture: "amd64"}, {OS: "linux", Architecture: "arm64", Variant: "v8"}} {
		image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: platform.OS, Architecture: platform.Architecture, Config: v1.Config{WorkingDir: platform.String()}})
		check(t, err)
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: image, Descriptor: v1.Descriptor{Platform: &platform}})
		lastImage, err = image.Digest()
		check(t, err)
	}
	check(t, remote.WriteIndex(client.repository.Tag("v1"), index))
	digest, err := client.Resolve(t.Context(), "v1")
	check(t, err)
	for architecture, want := range map[string]string{"amd64": "linux/amd64", "arm64": "linux/arm64/v8"} {
		if image, err := client.Image(t.Context(), digest, architecture); err != nil || image.Config.WorkingDir != want {
			t.Errorf("%s got %+v, %v", architecture, image, err)
		}
	}
	_, err = client.Image(t.Context(), digest, "ppc64le")
	checkFailure(t, err, imagespec.CauseInvalid, "linux/arm64/v8")
	_, err = client.Image(t.Context(), lastImage.String(), "amd64")
	checkFailure(t, err, imagespec.CauseInvalid, "this node is linux/amd64")
}

func TestATagIsResolvedWithoutAPullIfTheRegistryAllows(t *testing.T) {
	const manifest = "{}"
	digest, _, err := v1.SHA256(strings.NewReader(manifest))
	check(t, err)
	for name, c := range map[string]struct {
		headStatus int
		headDigest string
		pulls      int32
	}{
		"HEAD has the digest": {http.StatusOK, digest.String(), 0},
		"HEAD has no digest":  {http.StatusOK, "", 1},
		"HEAD is refused":     {http.StatusMethodNotAllowed, "", 1},
	} {
		var pulls atomic.Int32
		client := serve(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/vnd.oci.image.manifest.v1+json")
			if r.Method == http.MethodHead {
				w.Header().Set("Content-Length", fmt.Sprint(len(manifest)))
				w.Header().Set("Docker-Content-Digest", c.headDigest)
				w.WriteHeader(c.headStatus)
				return
			}
			pulls.Add(1)
			fmt.Fprint(w, manifest)
		})
		if got, err := client.Resolve(t.Context(), "v1"); got != digest.String() || pulls.Load() != c.pulls {
			t.Errorf("%s: %q (%v) after %d pulls, want %d", name, got, err, pulls.Load(), c.pulls)
		}
	}
}

func TestOnlyTemporaryFailuresAreRepeatedAndNoneShowsTheResponse(t *testing.T) {
	for status, want := range map[int]struct {
		cause    imagespec.Cause
		requests int32
	}{
		http.StatusNotFound:           {imagespec.CauseNotFound, 1},
		http.StatusUnauthorized:       {imagespec.CauseCredentials, 1},
		http.StatusForbidden:          {imagespec.CauseCredentials, 1},
		http.StatusTooManyRequests:    {imagespec.CauseUnreachable, maxAttempts},
		http.StatusServiceUnavailable: {imagespec.CauseUnreachable, maxAttempts},
	} {
		var requests atomic.Int32
		client := serve(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodGet {
				requests.Add(1)
			}
			_, sent, _ := r.BasicAuth()
			http.Error(w, "you sent "+sent, status)
		})
		_, err := client.Resolve(t.Context(), "v1")
		checkFailure(t, err, want.cause, "registry 127.0.0.1")
		if requests.Load() != want.requests {
			t.Errorf("status %d: %d requests, want %d", status, requests.Load(), want.requests)
		}
	}
}

func TestTokenServerIsUsedAndNeverQuoted(t *testing.T) {
	var tokenField atomic.Value
	client := newTestClient(t, httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, sent, _ := r.BasicAuth()
		switch {
		case r.URL.Path == "/token":
			fmt.Fprintf(w, `{%q: %q}`, tokenField.Load(), sent)
		case r.Header.Get("Authorization") == "Bearer "+password:
			fmt.Fprint(w, "{}")
		default:
			w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+r.Host+`/token"`)
			w.WriteHeader(http.StatusUnauthorized)
		}
	})), imagespec.Registries{})
	tokenField.Store("unexpected")
	_, err := client.Resolve(t.Context(), "v1")
	checkFailure(t, err, imagespec.CauseUnreachable, "no token")
	tokenField.Store("token")
	_, err = client.Resolve(t.Context(), "v1")
	check(t, err)
}

func TestDownloadIsVerifiedBoundedAndRepeated(t *testing.T) {
	content := bytes.Repeat([]byte("layer"), 100<<10)
	digest, size, err := v1.SHA256(bytes.NewReader(content))
	check(t, err)
	download := func(declaredSize int64, handler http.HandlerFunc) (stored []byte, reported int64, err error) {
		file, err := os.Create(filepath.Join(t.TempDir(), "blob"))
		check(t, err)
		defer file.Close()
		downloadErr := serve(t, handler).Download(t.Context(), v1.Descriptor{Digest: digest, Size: declaredSize}, file, func(n int64) { reported += n })
		stored, err = os.ReadFile(file.Name())
		check(t, err)
		return stored, reported, downloadErr
	}

	var requests atomic.Int32
	stored, reported, err := download(size, func(w http.ResponseWriter, _ *http.Request) {
		if requests.Add(1) == 1 {
			w.Write(content[:size/2])
			panic(http.ErrAbortHandler)
		}
		w.Write(content)
	})
	if err != nil || !bytes.Equal(stored, content) || reported != size {
		t.Errorf("after a broken connection: %v, %d bytes stored, %d reported", err, len(stored), reported)
	}
	_, _, err = download(size, func(w http.ResponseWriter, _ *http.Request) { w.Write(bytes.ToUpper(content)) })
	checkFailure(t, err, imagespec.CauseInvalid, "does not match its digest")
	stored, _, err = download(1000, func(w http.ResponseWriter, _ *http.Request) { w.Write(content) })
	checkFailure(t, err, imagespec.CauseInvalid, "larger than the manifest says")
	if len(stored) > 1000 {
		t.Errorf("%d bytes were stored", len(stored))
	}
	_, err = serve(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "{}") }).Image(t.Context(), digest.String(), "amd64")
	checkFailure(t, err, imagespec.CauseInvalid, "does not match its digest")
}

func TestSiteCAMakesARegistryTrusted(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "{}") }))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	_, err := newTestClient(t, server, imagespec.Registries{}).Resolve(t.Context(), "v1")
	checkFailure(t, err, imagespec.CauseUnreachable, "is not trusted")

	caFile := filepath.Join(t.TempDir(), "ca.pem")
	check(t, os.WriteFile(caFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o644))
	_, err = newTestClient(t, server, imagespec.Registries{CAFile: caFile}).Resolve(t.Context(), "v1")
	check(t, err)
}

// recorder stands in for the network, so that no request leaves the process.
type recorder struct{ requests int }

func (r *recorder) RoundTrip(*http.Request) (*http.Response, error) {
	r.requests++
	return nil, io.EOF
}

func TestPlainHTTPGoesOnlyToLoopbackAndListedHosts(t *testing.T) {
	for url, allowed := range map[string]bool{
		"https://other.invalid":         true,
		"http://127.0.0.2:5000":         true,
		"http://[::1]:5000":             true,
		"http://localhost":              true,
		"http://mirror.invalid:5000":    true,
		"http://cache.invalid:5000":     true,
		"http://cache.invalid:5001":     false,
		"http://other.invalid":          false,
		"http://192.0.2.1:5000":         false,
		"http://localhost.evil.invalid": false,
	} {
		network := &recorder{}
		guard := plainHTTPGuard{next: network, allowed: []string{"mirror.invalid", "cache.invalid:5000"}}
		_, err := guard.RoundTrip(httptest.NewRequest(http.MethodGet, url+"/v2/", nil))
		if sent := network.requests > 0; sent != allowed {
			t.Errorf("%s: sent is %t (%v)", url, sent, err)
		}
	}
}
