//go:build integration

package live

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/muster-hpc/muster/e2e/deployment/kubernetes/kubetest"
)

const (
	chart = "../../../../ops/deploy/helm/muster"
	// volumes is in the sandbox's own /var/lib.
	volumes = "/var/lib/volumes"
	home    = volumes + "/shared/alice"
)

// release is the chart, installed as "lab".
type release struct {
	*kubetest.Cluster
	machines map[string]*machine
}

// installRelease installs the image of `make image` on a new cluster, and waits until it is ready.
func installRelease(t *testing.T) release {
	t.Helper()
	c, machines := startKubernetes(t)
	r := release{c, machines}
	t.Cleanup(func() {
		if t.Failed() {
			r.keepEvidence(t)
		}
	})
	for name, access := range map[string]string{"a": "ReadWriteOnce", "b": "ReadWriteOnce", "c": "ReadWriteOnce", "shared": "ReadWriteMany"} {
		c.Apply(t, namespace, fmt.Sprintf(`{apiVersion: v1, kind: PersistentVolume, metadata: {name: %s},
  spec: {capacity: {storage: 1Gi}, accessModes: [%s], hostPath: {path: %s/%[1]s, type: DirectoryOrCreate}}}`, name, access, volumes))
	}
	c.Helm(t, "install", "lab", chart, "--namespace", namespace, "--values", "testdata/values.yaml")
	r.waitUntilReady(t, "controller", 3)
	r.waitUntilReady(t, "login", 1)
	return r
}

// keepEvidence saves what would end with the sandbox.
func (r release) keepEvidence(t *testing.T) {
	description, _ := r.Try(t, "", "kubectl", "describe", "pods", "--namespace", namespace)
	r.WriteFile(t, "pods.txt", description)
	if err := os.CopyFS(filepath.Join(r.Dir, "pods"), os.DirFS("/var/log/pods")); err != nil {
		t.Log(err)
	}
}

// pods returns the pods of a component, in the order of their names.
func (r release) pods(t *testing.T, component string) []corev1.Pod {
	t.Helper()
	var list corev1.PodList
	body, err := r.Get("/api/v1/namespaces/" + namespace + "/pods?labelSelector=app.kubernetes.io/component=" + component)
	if err == nil {
		err = json.Unmarshal(body, &list)
	}
	if err != nil {
		t.Fatal(err)
	}
	return list.Items
}

// readyPods leaves out pods that are being deleted.
func (r release) readyPods(t *testing.T, component string) []corev1.Pod {
	t.Helper()
	isReady := func(c corev1.PodCondition) bool { return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue }
	return slices.DeleteFunc(r.pods(t, component), func(pod corev1.Pod) bool {
		return pod.DeletionTimestamp != nil || !slices.ContainsFunc(pod.Status.Conditions, isReady)
	})
}

// identify returns what changes when a pod is replaced.
func identify(pods []corev1.Pod) []string {
	var identities []string
	for _, pod := range pods {
		identities = append(identities, pod.Name+"/"+string(pod.UID))
	}
	return identities
}

func (r release) waitUntilReady(t *testing.T, component string, count int) {
	t.Helper()
	kubetest.Eventually(t, fmt.Sprintf("%d %s pods are ready", count, component), func() error {
		if ready := r.readyPods(t, component); len(ready) != count {
			return fmt.Errorf("ready are %v", identify(ready))
		}
		return nil
	})
}

func (r release) waitUntilGone(t *testing.T, component string) {
	t.Helper()
	kubetest.Eventually(t, "the "+component+" pods are gone", func() error {
		if pods := r.pods(t, component); len(pods) > 0 {
			return fmt.Errorf("there are %v", identify(pods))
		}
		return nil
	})
}

func (r release) evict(t *testing.T, pod string) error {
	t.Helper()
	eviction := fmt.Sprintf(`{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": %q}}`, pod)
	_, err := r.Try(t, eviction, "kubectl", "create", "--raw", "/api/v1/namespaces/"+namespace+"/pods/"+pod+"/eviction", "--filename=-")
	return err
}

// tryAsAlice runs a shell command in the login pod, as the chart's notes tell users to.
func (r release) tryAsAlice(t *testing.T, input, command string) (string, error) {
	t.Helper()
	return r.Try(t, input, "kubectl", "exec", "--stdin", "--namespace", namespace, "lab-login-0", "--", "runuser", "-l", "alice", "-c", command)
}

// asAlice returns the output of a shell command of alice's, which must succeed.
func (r release) asAlice(t *testing.T, command string) string {
	t.Helper()
	output, err := r.tryAsAlice(t, "", command)
	if err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	return output
}

// asOperator runs a shell command in a controller, which must succeed.
func (r release) asOperator(t *testing.T, command string) string {
	t.Helper()
	return r.Kubectl(t, "exec", "--namespace", namespace, "lab-controller-0", "--", "sh", "-c", command)
}

// submit returns the id of a new batch job.
func (r release) submit(t *testing.T, options, script string) string {
	t.Helper()
	id, err := r.tryAsAlice(t, script, "sbatch --parsable "+options)
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(id)
}

// waitForOutput repeats a command of alice's until it prints the text.
func (r release) waitForOutput(t *testing.T, command, want string) {
	t.Helper()
	kubetest.Eventually(t, fmt.Sprintf("`%s` prints %q", command, want), func() error {
		output, err := r.tryAsAlice(t, "", command)
		if err == nil && !strings.Contains(output, want) {
			return fmt.Errorf("it prints\n%s", output)
		}
		return err
	})
}

// waitForFile waits until a file in alice's home has all the texts.
func waitForFile(t *testing.T, name string, wants ...string) {
	t.Helper()
	kubetest.Eventually(t, fmt.Sprintf("%s has %q", name, wants), func() error {
		content, err := os.ReadFile(filepath.Join(home, name))
		isMissing := func(want string) bool { return !strings.Contains(string(content), want) }
		if err == nil && slices.ContainsFunc(wants, isMissing) {
			return fmt.Errorf("it has\n%s", content)
		}
		return err
	})
}
