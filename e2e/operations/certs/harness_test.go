package certs

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// patience bounds every wait for a condition.
const patience = 30 * time.Second

// site is a local cluster. Like a cluster of an older release, it starts without the CA's key on its controllers.
type site struct {
	*cluster.Cluster
	t   *testing.T
	api *client.Client
}

func up(t *testing.T, flags ...string) *site {
	if os.Geteuid() != 0 {
		t.Skip("only root is an admin of a local cluster")
	}
	c := cluster.Up(t, flags...)
	return &site{Cluster: c, t: t, api: c.Client()}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func (s *site) muster(args ...string) string {
	s.t.Helper()
	return s.Must(s.Dir, "muster", args...)
}

func (s *site) tlsDir(daemon string) string { return filepath.Join(s.Dir, daemon, "tls") }

func (s *site) identity(daemon string) *pki.Identity { return must(pki.Load(s.tlsDir(daemon))) }

// firstCA returns the CA with which the cluster was created.
func (s *site) firstCA() *pki.CA { return must(pki.LoadCA(filepath.Join(s.Dir, "ca"))) }

func (s *site) importKey() {
	s.t.Helper()
	s.muster("certs", "import-key", filepath.Join(s.Dir, "ca", "ca-key.pem"))
}

func (s *site) setLifetime(seconds uint32) {
	s.t.Helper()
	configuration := must(s.api.Cluster().GetCluster(s.t.Context(), &apiv1.GetClusterRequest{})).Configuration
	if configuration.Settings == nil {
		configuration.Settings = &apiv1.Settings{}
	}
	configuration.Settings.CertificateLifetimeS = seconds
	must(s.api.Cluster().Configure(s.t.Context(), &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: configuration}))
}

func (s *site) status() *apiv1.GetCertificatesResponse {
	return must(s.api.Certificates().GetCertificates(s.t.Context(), &apiv1.GetCertificatesRequest{}))
}

// awaitRenewals waits until each daemon has had so many new certificates.
func (s *site) awaitRenewals(count int, daemons ...string) {
	s.t.Helper()
	serials := map[string]map[string]bool{}
	s.Eventually(time.Duration(count)*patience, "renewals", func() bool {
		enough := true
		for _, daemon := range daemons {
			leaf := s.identity(daemon).Certificate.Leaf
			if serials[daemon] == nil {
				serials[daemon] = map[string]bool{}
			}
			serials[daemon][leaf.SerialNumber.String()] = true
			enough = enough && len(serials[daemon]) > count
		}
		return enough
	})
}

// awaitOnlyCA waits until the daemons' files hold nothing but the CA with this pin.
func (s *site) awaitOnlyCA(pin string, daemons ...string) {
	s.t.Helper()
	for _, daemon := range daemons {
		s.Eventually(patience, daemon+" trusts only the new CA", func() bool {
			identity := s.identity(daemon)
			_, err := identity.Issuer()
			return err == nil && strings.Join(pki.Pins(must(pki.ParseCertificates(identity.CAPEM))), " ") == pin
		})
	}
}

// command is a long-running command with its input and output.
type command struct {
	site    *site
	process *exec.Cmd
	stdin   io.WriteCloser

	mu     sync.Mutex
	output bytes.Buffer
}

func (s *site) start(name string, args ...string) *command {
	s.t.Helper()
	c := &command{site: s, process: exec.CommandContext(s.t.Context(), filepath.Join(cluster.Bin(s.t), name), args...)}
	c.process.Env, c.process.Dir = s.Env, s.Dir
	c.process.Stdout, c.process.Stderr = c, c
	c.stdin = must(c.process.StdinPipe())
	if err := c.process.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() {
		_ = c.process.Wait() // the test's context has killed it, or the test has waited for it
		if s.t.Failed() {
			s.t.Logf("output of %s:\n%s", name, c.text())
		}
	})
	return c
}

func (c *command) Write(data []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.output.Write(data)
}

func (c *command) text() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.output.String()
}

func (c *command) awaitOutput(text string) {
	c.site.t.Helper()
	c.site.Eventually(patience, "the output has "+text, func() bool { return strings.Contains(c.text(), text) })
}
