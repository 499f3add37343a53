//go:build integration

package kubernetes

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/muster-hpc/muster/e2e/deployment/kubernetes/kubetest"
	podprovider "github.com/muster-hpc/muster/ops/pool/kubernetes"
	"github.com/muster-hpc/muster/ops/pool/provider"
)

// providerFixture is a release of the chart in a namespace of its own, and a provider with its controllers' credentials.
type providerFixture struct {
	*kubetest.Cluster
	namespace  string
	accountDir string
	provider   *podprovider.Provider
}

var chartPool = podprovider.Pool{ClusterID: "c1", Name: "cpu", PodTemplate: "m-cpu"}

func installProviderFixture(t *testing.T, c *kubetest.Cluster, namespace string) *providerFixture {
	t.Helper()
	c.CreateNamespace(t, namespace)
	c.Helm(t, "install", "m", "../../../ops/deploy/helm/muster", "--namespace", namespace, "--set", "image=localhost/muster:test,sharedVolume.ephemeral=true",
		"--set", "followCordons=true",
		"--set", "pools.cpu.maxNodes=8,pools.cpu.cpus=1,pools.cpu.memory=1Gi")
	f := &providerFixture{Cluster: c, namespace: namespace, accountDir: c.ServiceAccountDir(t, namespace, "m-controller")}
	f.provider = f.newProvider(t, chartPool)
	kubetest.Eventually(t, "the authorizer knows the Role", func() error {
		_, err := f.provider.List(t.Context())
		return err
	})
	return f
}

func (f *providerFixture) newProvider(t *testing.T, pool podprovider.Pool) *podprovider.Provider {
	t.Helper()
	p, err := podprovider.NewForAccount(pool, f.URL(), f.accountDir)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func gangOf(request uint64, nodes ...string) provider.Gang {
	gang := provider.Gang{Request: request}
	for _, node := range nodes {
		gang.Members = append(gang.Members, provider.Member{Name: node, Token: fmt.Sprintf("token-of-%s-%d", node, request)})
	}
	return gang
}

func (f *providerFixture) start(t *testing.T, request uint64, nodes ...string) {
	t.Helper()
	if err := f.provider.Start(t.Context(), gangOf(request, nodes...)); err != nil {
		t.Fatal(err)
	}
}

func (f *providerFixture) stop(t *testing.T, request uint64, nodes ...string) {
	t.Helper()
	var machines []provider.Machine
	for _, node := range nodes {
		machines = append(machines, provider.Machine{Name: node, Request: request})
	}
	if err := f.provider.Stop(t.Context(), machines); err != nil {
		t.Fatal(err)
	}
}

func (f *providerFixture) kubectl(t *testing.T, args ...string) string {
	t.Helper()
	return f.Kubectl(t, append([]string{"--namespace", f.namespace}, args...)...)
}

// readObject decodes an object or a list of the namespace, as the administrator sees it.
func readObject[T corev1.PodList | corev1.Secret](t *testing.T, f *providerFixture, path string) T {
	t.Helper()
	var object T
	body, err := f.Get("/api/v1/namespaces/" + f.namespace + "/" + path)
	if err == nil {
		err = json.Unmarshal(body, &object)
	}
	if err != nil {
		t.Fatal(err)
	}
	return object
}

// pods returns the pods of a request, whatever their cluster, by host name.
func (f *providerFixture) pods(t *testing.T, request uint64) map[string]corev1.Pod {
	t.Helper()
	pods := map[string]corev1.Pod{}
	for _, pod := range readObject[corev1.PodList](t, f, fmt.Sprint("pods?labelSelector=muster-hpc.github.io/request=", request)).Items {
		if _, doubled := pods[pod.Spec.Hostname]; doubled {
			t.Fatalf("request %d has two pods for %s", request, pod.Spec.Hostname)
		}
		pods[pod.Spec.Hostname] = pod
	}
	return pods
}

func (f *providerFixture) wantPods(t *testing.T, request uint64, hosts ...string) map[string]corev1.Pod {
	t.Helper()
	pods := f.pods(t, request)
	if got := slices.Sorted(maps.Keys(pods)); !slices.Equal(got, hosts) {
		t.Fatalf("request %d has pods for %q, want %q", request, got, hosts)
	}
	return pods
}

// status returns what the provider lists for a machine.
func (f *providerFixture) status(t *testing.T, request uint64, node string) (provider.Status, bool) {
	t.Helper()
	statuses, err := f.provider.List(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, status := range statuses {
		if status.Machine == (provider.Machine{Name: node, Request: request}) {
			return status, true
		}
	}
	return provider.Status{}, false
}

func (f *providerFixture) waitUntilGone(t *testing.T, path string) {
	t.Helper()
	kubetest.Eventually(t, path+" is gone", func() error {
		if _, err := f.Get("/api/v1/namespaces/" + f.namespace + "/" + path); !errors.Is(err, kubetest.ErrNotFound) {
			return errors.Join(errors.New("it may still exist"), err)
		}
		return nil
	})
}
