//go:build integration

package kubernetes

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/muster-hpc/muster/e2e/deployment/kubernetes/kubetest"
	podprovider "github.com/muster-hpc/muster/ops/pool/kubernetes"
	"github.com/muster-hpc/muster/ops/pool/provider"
)

// The provider acts as the chart's service account throughout. Each case has request numbers of its own.
func TestProviderUnderTheChartsRole(t *testing.T) {
	c := kubetest.Start(t, kubetest.Options{Controllers: []string{"garbagecollector", "resourcequota"}})
	f := installProviderFixture(t, c, "pools")
	t.Run("a node is a pod of the template with its token in a Secret", f.testPodAndSecret)
	t.Run("repeated and concurrent calls double nothing", f.testRepeatedStart)
	t.Run("an old request never deletes a newer pod", f.testOldRequest)
	t.Run("a pod that takes over a name is not deleted", f.testReplacedPod)
	t.Run("other clusters and pools are left alone", f.testStrangers)
	t.Run("any node name makes a pod", f.testNodeNames)
	t.Run("evicted and vanished pods are noticed", f.testEviction)
	t.Run("the scheduler's reason is reported", f.testUnschedulable)
	t.Run("pods keep away from drained and doubted machines", f.testAvoidedMachines)
	t.Run("cordons are listed, and nothing else needs that right", func(t *testing.T) {
		installProviderFixture(t, c, "cordons").testCordons(t)
	})
	t.Run("a missing template or permission names its remedy", f.testMisconfiguration)
	t.Run("a gang above the quota is undone", func(t *testing.T) { installProviderFixture(t, c, "quota").testQuota(t) })
	t.Run("an uninstall leaves no pod or token", f.testUninstall)
}

func (f *providerFixture) testPodAndSecret(t *testing.T) {
	f.start(t, 1, "cpu-1", "cpu-2")
	pods := f.wantPods(t, 1, "cpu-1", "cpu-2")
	for node, pod := range pods {
		container := pod.Spec.Containers[0]
		if container.Image != "localhost/muster:test" || pod.Labels["app.kubernetes.io/component"] != "node" || pod.Spec.Subdomain == "" {
			t.Errorf("the pod of %s does not follow the template: %v", node, &pod)
		}
		if name := container.Env[0]; name.Name != "MUSTER_NODE_NAME" || name.Value != node {
			t.Errorf("the pod of %s has %v", node, name)
		}
		if strings.Contains(pod.String(), "token-of") {
			t.Errorf("the pod of %s shows a token", node)
		}
		reference := container.Env[1].ValueFrom.SecretKeyRef
		token := readObject[corev1.Secret](t, f, "secrets/"+reference.Name).Data[reference.Key]
		if string(token) != "token-of-"+node+"-1" {
			t.Errorf("the pod of %s gets the token %q", node, token)
		}
	}
	f.stop(t, 1, "cpu-1", "cpu-7")
	f.stop(t, 1, "cpu-1")
	f.wantPods(t, 1, "cpu-2")
	f.waitUntilGone(t, "secrets/"+pods["cpu-1"].Name)
}

func (f *providerFixture) testRepeatedStart(t *testing.T) {
	// The first leader died before it had created the Secret of one pod, and the other pods.
	f.start(t, 10, "cpu-1")
	first := f.wantPods(t, 10, "cpu-1")["cpu-1"]
	f.kubectl(t, "delete", "secret", first.Name)
	var leaders sync.WaitGroup
	for range 3 {
		leader := f.newProvider(t, chartPool)
		leaders.Go(func() {
			if err := leader.Start(t.Context(), gangOf(10, "cpu-1", "cpu-2", "cpu-3", "cpu-4")); err != nil {
				t.Error(err)
			}
		})
	}
	leaders.Wait()
	pods := f.wantPods(t, 10, "cpu-1", "cpu-2", "cpu-3", "cpu-4")
	if pods["cpu-1"].UID != first.UID {
		t.Error("the pod that existed was replaced")
	}
	for node, pod := range pods {
		if owner := readObject[corev1.Secret](t, f, "secrets/"+pod.Name).OwnerReferences[0]; owner.UID != pod.UID {
			t.Errorf("the Secret of %s belongs to %v", node, owner)
		}
	}
}

func (f *providerFixture) testOldRequest(t *testing.T) {
	f.start(t, 20, "cpu-5")
	f.start(t, 21, "cpu-5")
	for range 2 {
		f.stop(t, 20, "cpu-5")
		f.wantPods(t, 20)
		f.wantPods(t, 21, "cpu-5")
	}
}

func (f *providerFixture) testReplacedPod(t *testing.T) {
	f.start(t, 30, "cpu-1")
	pod := f.wantPods(t, 30, "cpu-1")["cpu-1"]
	deleting, proceed := make(chan struct{}), make(chan struct{})
	slow := f.newProviderBehindProxy(t, func(request *http.Request) {
		if request.Method == http.MethodDelete {
			close(deleting)
			select {
			case <-proceed:
			case <-t.Context().Done():
			}
		}
	})
	stopped := make(chan error, 1)
	go func() { stopped <- slow.Stop(t.Context(), []provider.Machine{{Name: "cpu-1", Request: 30}}) }()
	select {
	case <-deleting:
	case err := <-stopped:
		t.Fatalf("Stop deleted nothing: %v", err)
	}
	f.kubectl(t, "delete", "pod", pod.Name)
	f.kubectl(t, "run", pod.Name, "--image=localhost/stranger")
	close(proceed)
	if err := <-stopped; err != nil {
		t.Error(err)
	}
	if err := f.provider.Start(t.Context(), gangOf(30, "cpu-1")); err == nil || !strings.Contains(err.Error(), "already exists") {
		t.Errorf("Start over a stranger's pod: %v", err)
	}
	f.kubectl(t, "get", "pod", pod.Name)
}

// newProviderBehindProxy returns a provider whose calls pass through before on their way to the API server.
func (f *providerFixture) newProviderBehindProxy(t *testing.T, before func(*http.Request)) *podprovider.Provider {
	t.Helper()
	readAccountFile := func(name string) []byte {
		content, err := os.ReadFile(filepath.Join(f.accountDir, name))
		if err != nil {
			t.Fatal(err)
		}
		return content
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(readAccountFile("ca.crt"))
	server := httptest.NewTLSServer(&httputil.ReverseProxy{
		Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}},
		Rewrite: func(request *httputil.ProxyRequest) {
			before(request.In)
			request.SetURL(&url.URL{Scheme: "https", Host: f.Address.String()})
		},
	})
	t.Cleanup(server.Close)
	f.WriteFile(t, "proxy/ca.crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	f.WriteFile(t, "proxy/token", string(readAccountFile("token")))
	f.WriteFile(t, "proxy/namespace", f.namespace)
	p, err := podprovider.NewForAccount(chartPool, server.URL, filepath.Join(f.Dir, "proxy"))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func (f *providerFixture) testStrangers(t *testing.T) {
	otherCluster, otherPool := chartPool, chartPool
	otherCluster.ClusterID, otherPool.Name = "c2", "gpu"
	for _, pool := range []podprovider.Pool{otherCluster, otherPool} {
		stranger := *f
		stranger.provider = f.newProvider(t, pool)
		stranger.start(t, 40, "cpu-1")
		theirs := f.wantPods(t, 40, "cpu-1")["cpu-1"]
		if _, listed := f.status(t, 40, "cpu-1"); listed {
			t.Errorf("the pod of %+v is listed", pool)
		}
		f.start(t, 40, "cpu-1")
		f.stop(t, 40, "cpu-1")
		f.stop(t, 40, "cpu-1")
		if f.wantPods(t, 40, "cpu-1")["cpu-1"].UID != theirs.UID {
			t.Errorf("the pod of %+v was deleted", pool)
		}
		stranger.stop(t, 40, "cpu-1")
	}
}

func (f *providerFixture) testNodeNames(t *testing.T) {
	nodes := []string{"GPU_1", "gpu-1", "gpu.1", "_gpu_", strings.Repeat("long", 20) + "1", strings.Repeat("long", 20) + "2"}
	f.start(t, 50, nodes...)
	for _, node := range nodes {
		if _, listed := f.status(t, 50, node); !listed {
			t.Errorf("%s is not listed", node)
		}
	}
	f.stop(t, 50, nodes...)
	f.wantPods(t, 50)
}

func (f *providerFixture) testEviction(t *testing.T) {
	f.start(t, 60, "cpu-1")
	pod := f.wantPods(t, 60, "cpu-1")["cpu-1"]
	post := func(subresource, fields string) {
		body := fmt.Sprintf(`{"metadata": {"name": %q}, %s}`, pod.Name, fields)
		route := "/api/v1/namespaces/" + f.namespace + "/pods/" + pod.Name + "/" + subresource
		f.kubectl(t, "create", "--raw", route, "--filename", f.WriteFile(t, subresource+".json", body))
	}
	// Only a pod on a machine has a grace period. This machine has no kubelet, so the period never ends.
	post("binding", `"apiVersion": "v1", "kind": "Binding", "target": {"name": "machine"}`)
	post("eviction", `"apiVersion": "policy/v1", "kind": "Eviction"`)
	f.stop(t, 60, "cpu-1")
	if status, _ := f.status(t, 60, "cpu-1"); status.Phase != provider.Terminating || !strings.Contains(status.Message, "is being evicted") {
		t.Errorf("an evicted pod has the status %+v", status)
	}
	if grace := *f.pods(t, 60)["cpu-1"].DeletionGracePeriodSeconds; grace != *pod.Spec.TerminationGracePeriodSeconds {
		t.Errorf("its grace period is now %d seconds", grace)
	}
	if status, _ := f.status(t, 60, "cpu-1"); status.Host != "machine" || status.StopDeadline.IsZero() {
		t.Errorf("an evicted pod has the status %+v", status)
	}
	f.start(t, 61, "cpu-1")
	if err := f.provider.Remove(t.Context(), []provider.Machine{{Name: "cpu-1", Request: 60}, {Name: "cpu-1", Request: 61}}); err != nil {
		t.Fatal(err)
	}
	f.wantPods(t, 61, "cpu-1") // It was not Terminating.
	f.stop(t, 61, "cpu-1")
	if status, listed := f.status(t, 60, "cpu-1"); listed {
		t.Errorf("a vanished pod has the status %+v", status)
	}
}

func (f *providerFixture) testUnschedulable(t *testing.T) {
	f.start(t, 70, "cpu-1")
	f.StartDaemon(t, "kube-scheduler", "--kubeconfig="+f.Kubeconfig, "--secure-port=0", "--leader-elect=false")
	kubetest.Eventually(t, "the pod is unschedulable", func() error {
		status, _ := f.status(t, 70, "cpu-1")
		if status.Phase != provider.Unschedulable || !strings.Contains(status.Message, "cannot be scheduled: no nodes available") {
			return fmt.Errorf("its status is %+v", status)
		}
		return nil
	})
}

func (f *providerFixture) testMisconfiguration(t *testing.T) {
	misspelt := chartPool
	misspelt.PodTemplate = "m-cup"
	unauthorized := *f
	unauthorized.accountDir = f.ServiceAccountDir(t, f.namespace, "default")
	for want, p := range map[string]*podprovider.Provider{
		`namespace pools has no PodTemplate "m-cup"`: f.newProvider(t, misspelt),
		"add the verb to the Role":                   unauthorized.newProvider(t, chartPool),
	} {
		err := p.Start(t.Context(), gangOf(80, "cpu-1"))
		if err == nil || !strings.Contains(err.Error(), want) || errors.Is(err, provider.ErrNoCapacity) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	f.wantPods(t, 80)
}

func (f *providerFixture) testQuota(t *testing.T) {
	f.Apply(t, f.namespace, "{apiVersion: v1, kind: ResourceQuota, metadata: {name: small}, spec: {hard: {pods: 3}}}")
	waitUntilQuotaUsed := func(pods int) {
		kubetest.Eventually(t, "the quota is counted", func() error {
			quota, err := f.Get("/api/v1/namespaces/" + f.namespace + "/resourcequotas/small")
			if err == nil && !bytes.Contains(quota, fmt.Appendf(nil, `"used":{"pods":"%d"}`, pods)) {
				return fmt.Errorf("it is %s", quota)
			}
			return err
		})
	}
	waitUntilQuotaUsed(0)
	kubetest.Eventually(t, "admission knows the quota", func() error {
		return f.provider.Start(t.Context(), gangOf(1, "cpu-1", "cpu-2", "cpu-3"))
	})
	f.start(t, 1, "cpu-1", "cpu-2", "cpu-3") // a full quota must not fail a repeated call
	f.stop(t, 1, "cpu-2", "cpu-3")
	waitUntilQuotaUsed(1)

	err := f.provider.Start(t.Context(), gangOf(2, "cpu-2", "cpu-3", "cpu-4", "cpu-5", "cpu-6", "cpu-7", "cpu-8"))
	if !errors.Is(err, provider.ErrNoCapacity) || !strings.Contains(err.Error(), "would exceed the ResourceQuota small, requested: pods=1") {
		t.Errorf("got %v, want a refusal by the quota", err)
	}
	f.wantPods(t, 2)
	f.wantPods(t, 1, "cpu-1")
}

func (f *providerFixture) testUninstall(t *testing.T) {
	f.start(t, 90, "cpu-1")
	pod := f.wantPods(t, 90, "cpu-1")["cpu-1"]
	f.Helm(t, "uninstall", "m", "--namespace", f.namespace)
	f.waitUntilGone(t, "pods/"+pod.Name)
	f.waitUntilGone(t, "secrets/"+pod.Name)
}
