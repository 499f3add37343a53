//go:build integration

package live

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/muster-hpc/muster/e2e/deployment/kubernetes/kubetest"
)

const (
	// sandbox.sh sets up these addresses.
	apiServerAddress = "10.96.0.1:443"
	nodeIP           = "10.244.0.1"

	namespace  = "hpc"
	pauseImage = "localhost/pause:test"
	busybox    = "/bin/busybox"
	cniPlugins = "/usr/lib/cni"

	firstKubeletPort = 10250
	// controlMachine has the controllers and the login pod, and no CPU to offer.
	controlMachine = "control"
)

// computeMachines each have room for one pod with one CPU.
var computeMachines = []string{"m1", "m2", "m3", "m4"}

// startKubernetes runs a control plane and the machines, and waits until they accept pods.
func startKubernetes(t *testing.T) (*kubetest.Cluster, map[string]*machine) {
	t.Helper()
	if os.Getenv("MUSTER_TEST_SANDBOX") == "" {
		t.Skip("a kubelet runs only inside sandbox.sh: use make test-kubernetes")
	}
	for _, program := range []string{"runc", busybox, cniPlugins + "/bridge"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Fatalf("%v: run .ci/install-kubelet", err)
		}
	}
	if _, err := os.Stat(musterArchive); err != nil {
		t.Fatalf("%v: run make image", err)
	}
	c := kubetest.Start(t, kubetest.Options{
		Address: netip.MustParseAddrPort(apiServerAddress),
		Controllers: []string{"statefulset", "deployment", "replicaset", "disruption", "endpointslice", "garbagecollector",
			"nodelifecycle", "persistentvolume-binder", "pv-protection", "pvc-protection", "root-ca-cert-publisher"},
	})
	c.CreateNamespace(t, namespace)
	serveDNS(t, c)
	c.StartDaemon(t, "kube-scheduler", "--kubeconfig="+c.Kubeconfig, "--secure-port=0", "--leader-elect=false")
	c.WriteFile(t, "cni/pods.conflist", cniConfiguration)
	pause := buildPauseImage(t)
	machines := map[string]*machine{}
	for i, name := range append([]string{controlMachine}, computeMachines...) {
		machines[name] = startMachine(t, c, name, firstKubeletPort+i, pause)
	}
	for name := range machines {
		waitUntilUntainted(t, c, name)
	}
	return c, machines
}

func waitUntilUntainted(t *testing.T, c *kubetest.Cluster, machine string) {
	t.Helper()
	kubetest.Eventually(t, machine+" is ready", func() error {
		node, err := c.Get("/api/v1/nodes/" + machine)
		if err == nil && bytes.Contains(node, []byte(`"taints"`)) {
			return errors.New("it has taints")
		}
		return err
	})
}

const cniConfiguration = `{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "pods", "isDefaultGateway": true,
	"ipam": {"type": "host-local", "subnet": "10.244.0.0/24"}}]}`

// buildPauseImage returns the archive of an image that holds a pod's namespaces by sleeping.
func buildPauseImage(t *testing.T) string {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	program, err := os.ReadFile(busybox)
	must(err)
	var files bytes.Buffer
	writer := tar.NewWriter(&files)
	must(writer.WriteHeader(&tar.Header{Name: "busybox", Mode: 0o755, Size: int64(len(program))}))
	_, err = writer.Write(program)
	must(err)
	must(writer.Close())
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(files.Bytes())), nil })
	must(err)
	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{
		OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{Entrypoint: []string{"/busybox", "sleep", "1000000"}},
	})
	must(err)
	image, err = mutate.AppendLayers(image, layer)
	must(err)
	archive := filepath.Join(t.TempDir(), "pause.tar")
	must(tarball.WriteToFile(archive, name.MustParseReference(pauseImage), image))
	return archive
}
