package kubetest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
	"github.com/muster-hpc/muster/ops/host/subprocess"
)

// waitLimit bounds every wait. An API server needs 5 seconds of a processor to start, and shares it with other tests.
const waitLimit = 3 * time.Minute

// Options say what runs besides etcd and kube-apiserver.
type Options struct {
	// Controllers of kube-controller-manager, such as "garbagecollector", "statefulset" or "resourcequota". With none, it is
	// not started.
	Controllers []string
	// Address of the API server, for a test in a network namespace of its own. The default is a free port on loopback.
	Address netip.AddrPort
}

// Cluster is a running control plane.
type Cluster struct {
	Dir        string         // logs and data; kept if the test fails
	Address    netip.AddrPort // of the API server
	CAFile     string         // verifies the API server
	Kubeconfig string         // path of the administrator's kubeconfig
	AdminToken string         // bearer token of a member of system:masters
}

// Start runs a control plane until the test ends, or skips the test if the programs are missing.
func Start(t testing.TB, options Options) *Cluster {
	t.Helper()
	for _, program := range []string{"etcd", "kube-apiserver", "kube-controller-manager", "kubectl", "helm"} {
		Program(t, program)
	}
	dir := makeDir(t)
	c := &Cluster{
		Dir:        dir,
		Address:    options.Address,
		CAFile:     filepath.Join(dir, "apiserver.crt"),
		Kubeconfig: filepath.Join(dir, "kubeconfig"),
		AdminToken: rand.Text(),
	}
	addresses := []netip.AddrPort{subprocess.MustFreeAddress(t), subprocess.MustFreeAddress(t), subprocess.MustFreeAddress(t)}
	if !c.Address.IsValid() {
		c.Address = addresses[2]
	}
	c.WriteFile(t, "kubeconfig", fmt.Sprintf(kubeconfigFormat, c.URL(), c.CAFile, c.AdminToken))
	etcdURL := "http://" + addresses[0].String()
	c.startEtcd(t, etcdURL, "http://"+addresses[1].String())
	c.startAPIServer(t, etcdURL)
	if len(options.Controllers) > 0 {
		c.StartDaemon(t, "kube-controller-manager", "--kubeconfig="+c.Kubeconfig, "--secure-port=0", "--leader-elect=false",
			"--root-ca-file="+c.CAFile, "--flex-volume-plugin-dir="+filepath.Join(dir, "volume-plugins"),
			"--controllers="+strings.Join(options.Controllers, ","))
	}
	return c
}

const kubeconfigFormat = `apiVersion: v1
kind: Config
current-context: test
contexts: [{name: test, context: {cluster: test, user: admin, namespace: default}}]
clusters: [{name: test, cluster: {server: %q, certificate-authority: %q}}]
users: [{name: admin, user: {token: %q}}]
`

// URL is the base of the API server's routes.
func (c *Cluster) URL() string { return "https://" + c.Address.String() }

func (c *Cluster) startEtcd(t testing.TB, clientURL, peerURL string) {
	t.Helper()
	c.StartDaemon(t, "etcd", "--data-dir="+filepath.Join(c.Dir, "etcd"), "--unsafe-no-fsync",
		"--listen-client-urls="+clientURL, "--advertise-client-urls="+clientURL,
		"--listen-peer-urls="+peerURL, "--initial-advertise-peer-urls="+peerURL, "--initial-cluster=default="+peerURL)
}

func (c *Cluster) startAPIServer(t testing.TB, etcdURL string) {
	t.Helper()
	signingKey := c.WriteFile(t, "service-accounts.key", newSigningKey(t))
	tokens := c.WriteFile(t, "tokens.csv", c.AdminToken+",admin,admin,system:masters\n")
	c.StartDaemon(t, "kube-apiserver", "--etcd-servers="+etcdURL, "--cert-dir="+c.Dir,
		"--bind-address="+c.Address.Addr().String(), "--advertise-address="+c.Address.Addr().String(),
		fmt.Sprint("--secure-port=", c.Address.Port()),
		"--endpoint-reconciler-type=none", // it refuses a loopback address
		"--authorization-mode=RBAC", "--token-auth-file="+tokens,
		"--enable-admission-plugins=OwnerReferencesPermissionEnforcement", // as on OpenShift: the stricter case for RBAC rules
		"--service-account-issuer=https://kubernetes.default.svc", "--service-account-key-file="+signingKey,
		"--service-account-signing-key-file="+signingKey, "--service-cluster-ip-range=10.96.0.0/24",
		"--kubelet-preferred-address-types=InternalIP", "--allow-privileged", "--enable-priority-and-fairness=false")
	Eventually(t, "the API server is ready", func() error {
		_, err := c.Get("/readyz")
		return err
	})
}

// Get reads a route of the API server as the administrator. It is much cheaper than kubectl, so use it in waits.
func (c *Cluster) Get(path string) ([]byte, error) {
	certificates, err := os.ReadFile(c.CAFile)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(certificates)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	request, err := http.NewRequest(http.MethodGet, c.URL()+path, nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+c.AdminToken)
	response, err := (&http.Client{Transport: transport, Timeout: waitLimit}).Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, err
	}
	switch response.StatusCode {
	case http.StatusOK:
		return body, nil
	case http.StatusNotFound:
		return nil, fmt.Errorf("GET %s: %w", path, ErrNotFound)
	}
	return nil, fmt.Errorf("GET %s: %s: %s", path, response.Status, body)
}

// ErrNotFound is the error of Get for an object that does not exist.
var ErrNotFound = errors.New("not found")

// CreateNamespace makes a namespace with the default service account, without which no pod is admitted.
func (c *Cluster) CreateNamespace(t testing.TB, name string) {
	t.Helper()
	c.Apply(t, name, "{apiVersion: v1, kind: Namespace, metadata: {name: "+name+"}}\n---\n"+
		"{apiVersion: v1, kind: ServiceAccount, metadata: {name: default}}\n")
}

// ServiceAccountDir returns a directory with the files that a pod of the service account finds in
// /var/run/secrets/kubernetes.io/serviceaccount: token, ca.crt and namespace.
func (c *Cluster) ServiceAccountDir(t testing.TB, namespace, account string) string {
	t.Helper()
	certificates, err := os.ReadFile(c.CAFile)
	fatal.On(t, err)
	dir := filepath.Join("accounts", namespace, account)
	c.WriteFile(t, filepath.Join(dir, "token"), strings.TrimSpace(c.Kubectl(t, "create", "token", account, "--namespace", namespace)))
	c.WriteFile(t, filepath.Join(dir, "ca.crt"), string(certificates))
	c.WriteFile(t, filepath.Join(dir, "namespace"), namespace)
	return filepath.Join(c.Dir, dir)
}

// WriteFile writes a file under Dir and returns its path.
func (c *Cluster) WriteFile(t testing.TB, name, text string) string {
	t.Helper()
	path := filepath.Join(c.Dir, name)
	fatal.On(t, os.MkdirAll(filepath.Dir(path), 0o755))
	fatal.On(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// Eventually waits until check returns nil, and fails the test with the last error otherwise.
func Eventually(t testing.TB, what string, check func() error) {
	t.Helper()
	deadline := time.Now().Add(waitLimit)
	for pause := 50 * time.Millisecond; ; pause = min(2*pause, time.Second) {
		err := check()
		if err == nil {
			return
		}
		if t.Failed() || time.Now().After(deadline) {
			t.Fatalf("waiting until %s: %v", what, err)
		}
		time.Sleep(pause)
	}
}

func makeDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "muster-kubernetes-")
	fatal.On(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the logs of Kubernetes are kept in %s", dir)
			return
		}
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

func newSigningKey(t testing.TB) string {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	fatal.On(t, err)
	der, err := x509.MarshalECPrivateKey(key)
	fatal.On(t, err)
	return string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}))
}
