//go:build integration

package kubernetes

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/muster-hpc/muster/e2e/deployment/kubernetes/kubetest"
)

const podTemplates = "--values=testdata/pod-templates.yaml"

// renderPods returns the chart's pod templates by their objects' names, after the API server's strict validation.
func renderPods(t *testing.T, c *kubetest.Cluster, values ...string) map[string]corev1.PodTemplateSpec {
	t.Helper()
	manifest := c.Helm(t, append([]string{"template", "lab", musterChart, "--namespace=hpc"}, values...)...)
	output, err := c.Try(t, manifest, "kubectl", "apply", "--server-side", "--dry-run=server", "--validate=strict", "--output=json", "--filename=-")
	if err != nil {
		t.Fatal(err)
	}
	var objects struct {
		Items []struct {
			Kind     string
			Metadata metav1.ObjectMeta
			Template corev1.PodTemplateSpec
			Spec     struct{ Template corev1.PodTemplateSpec }
		}
	}
	if err := json.Unmarshal([]byte(output), &objects); err != nil {
		t.Fatal(err)
	}
	pods := map[string]corev1.PodTemplateSpec{}
	for _, object := range objects.Items {
		switch object.Kind {
		case "PodTemplate":
			pods[object.Metadata.Name] = object.Template
		case "StatefulSet":
			pods[object.Metadata.Name] = object.Spec.Template
		}
	}
	return pods
}

// checkJSON compares the JSON of got with want.
func checkJSON(t *testing.T, what string, got any, want string) {
	t.Helper()
	if text, err := json.Marshal(got); err != nil || string(text) != want {
		t.Errorf("%s: %s, %v; want %s", what, text, err, want)
	}
}

func keep[E any](entries []E, isWanted func(E) bool) []E {
	return slices.DeleteFunc(slices.Clone(entries), func(entry E) bool { return !isWanted(entry) })
}

func variablesNamed(container corev1.Container, name string) []corev1.EnvVar {
	return keep(container.Env, func(variable corev1.EnvVar) bool { return variable.Name == name })
}

func mountsAt(container corev1.Container, path string) []corev1.VolumeMount {
	return keep(container.VolumeMounts, func(mount corev1.VolumeMount) bool { return mount.MountPath == path })
}

func volumesNamed(pod corev1.PodTemplateSpec, name string) []corev1.Volume {
	return keep(pod.Spec.Volumes, func(volume corev1.Volume) bool { return volume.Name == name })
}

func containerNames(containers []corev1.Container) (names []string) {
	for _, container := range containers {
		names = append(names, container.Name)
	}
	return names
}

func TestChartFitsItsPodsToASite(t *testing.T) {
	c := kubetest.Start(t, kubetest.Options{})
	c.CreateNamespace(t, "hpc")
	plain, merged := renderPods(t, c, everyValue), renderPods(t, c, everyValue, podTemplates)

	t.Run("a pool's podTemplate is merged", func(t *testing.T) {
		pod := merged["lab-gpu"]
		node := pod.Spec.Containers[0]
		checkJSON(t, "containers", containerNames(pod.Spec.Containers), `["node","exporter"]`)
		checkJSON(t, "init containers", containerNames(pod.Spec.InitContainers), `["homes","network"]`)
		checkJSON(t, "labels", []string{pod.Labels["team"], pod.Labels["app.kubernetes.io/component"]}, `["007","node"]`)
		checkJSON(t, "removed annotation", pod.Annotations["karpenter.sh/do-not-disrupt"], `""`)
		checkJSON(t, "settings", []any{pod.Spec.SchedulerName, pod.Spec.HostNetwork, pod.Spec.DNSPolicy}, `["gang",true,"ClusterFirstWithHostNet"]`)
		checkJSON(t, "a list without a merge key", pod.Spec.Tolerations, `[{"key":"other","operator":"Exists"}]`)
		checkJSON(t, "security context", node.SecurityContext, `{"privileged":true,"runAsGroup":0}`)
		checkJSON(t, "limits", node.Resources.Limits, `{"cpu":"96","example.invalid/nic":"8","memory":"1Ti","nvidia.com/gpu":"8","rdma/ib":"1"}`)
		checkJSON(t, "replaced variable", variablesNamed(node, "NCCL_IB_HCA"),
			`[{"name":"NCCL_IB_HCA","valueFrom":{"secretKeyRef":{"name":"site","key":"hca"}}}]`)
		checkJSON(t, "new variable", variablesNamed(node, "NCCL_NET"), `[{"name":"NCCL_NET","value":"a: {{ b }} # c"}]`)
		if forJobs := variablesNamed(node, "MUSTER_POD_VARIABLES")[0].Value; !strings.HasSuffix(forJobs, ",-NCCL_IB_HCA,-PASSWORD,-URL,POD_IP,NCCL_NET") {
			t.Errorf("jobs must get the new variable, and none from a Secret: %s", forJobs)
		}
		checkJSON(t, "replaced mount", mountsAt(node, "/scratch"), `[{"name":"fast","mountPath":"/scratch"}]`)
		checkJSON(t, "new mount", mountsAt(node, "/local"), `[{"name":"scratch","mountPath":"/local"}]`)
		checkJSON(t, "untouched mount", mountsAt(node, "/dev/shm"), `[{"name":"shm","mountPath":"/dev/shm"}]`)
		checkJSON(t, "volume of another kind", volumesNamed(pod, "scratch"), `[{"name":"scratch","hostPath":{"path":"/mnt/nvme","type":""}}]`)
		checkJSON(t, "volume of the same kind", volumesNamed(pod, "shm"), `[{"name":"shm","emptyDir":{"medium":"Memory","sizeLimit":"1Gi"}}]`)

		otherPool, _ := json.Marshal(plain["lab-cpu"])
		checkJSON(t, "another pool", merged["lab-cpu"], string(otherPool))
	})

	t.Run("a login pod loses what podTemplate removes", func(t *testing.T) {
		pod := merged["lab-login"]
		login := pod.Spec.Containers[0]
		if login.LivenessProbe != nil || login.ReadinessProbe == nil || len(login.Env) != 0 {
			t.Errorf("want only the readiness probe, and no variable: %+v", login)
		}
		checkJSON(t, "security context", pod.Spec.SecurityContext, `{"supplementalGroups":[20000000]}`)
	})

	t.Run("controllers get Secrets, a spread and the names of their Services", func(t *testing.T) {
		pod := merged["lab-controller"]
		controller := pod.Spec.Containers[0]
		checkJSON(t, "mount", mountsAt(controller, "/etc/muster-s3"), `[{"name":"s3","mountPath":"/etc/muster-s3"}]`)
		checkJSON(t, "port", controller.Ports[0], `{"name":"api","hostPort":7800,"containerPort":7800,"protocol":"TCP"}`)
		checkJSON(t, "proxy", variablesNamed(controller, "HTTPS_PROXY"), `[{"name":"HTTPS_PROXY","value":"http://proxy.invalid:3128"}]`)
		if len(pod.Spec.TopologySpreadConstraints) != 1 || pod.Spec.Affinity.PodAntiAffinity == nil {
			t.Errorf("want the spread beside the anti-affinity: %+v", pod.Spec)
		}
		names := strings.Split(variablesNamed(controller, "MUSTER_TLS_NAMES")[0].Value, ",")
		for _, want := range []string{"lab-api", "lab-api.hpc.svc", "lab-api.hpc.svc.cluster.local", "lab-console.hpc", "api.muster.invalid", "2001:db8::1"} {
			if !slices.Contains(names, want) {
				t.Errorf("the certificate gets the names %q, without %s", names, want)
			}
		}
	})

	t.Run("the defaults are within baseline and the manual's example has what RDMA needs", func(t *testing.T) {
		c.Kubectl(t, "label", "namespace", "hpc", "pod-security.kubernetes.io/enforce=baseline")
		c.Apply(t, "hpc", "{apiVersion: v1, kind: ServiceAccount, metadata: {name: admitted}}")
		admit := func(template corev1.PodTemplateSpec) error {
			//lint:ignore SA1019 The API server fills this field in.
			template.Spec.ServiceAccountName, template.Spec.DeprecatedServiceAccount = "admitted", ""
			if len(volumesNamed(template, "state")) == 0 { // A StatefulSet adds it.
				template.Spec.Volumes = append(template.Spec.Volumes, corev1.Volume{Name: "state"})
			}
			spec, _ := json.Marshal(template.Spec)
			pod := fmt.Sprintf(`{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "hpc"}, "spec": %s}`, spec)
			_, err := c.Try(t, pod, "kubectl", "create", "--dry-run=server", "--filename=-")
			return err
		}
		example := renderPods(t, c, "--values="+writeFirstExample(t))["lab-gpu"]
		node := example.Spec.Containers[0]
		checkJSON(t, "capabilities", node.SecurityContext.Capabilities.Add, `["SYS_RESOURCE","PERFMON"]`)
		checkJSON(t, "RDMA devices", node.Resources.Limits["rdma/rdma_shared_device_a"], `"1"`)
		kubetest.Eventually(t, "the example is refused as above baseline", func() error {
			if err := admit(example); err == nil || !strings.Contains(err.Error(), "violates PodSecurity") {
				return fmt.Errorf("got %v", err)
			}
			return nil
		})
		defaults := renderPods(t, c, "--values=testdata/small-pool.yaml", "--set=pools.cpu.gpus=8")
		for _, name := range []string{"lab-controller", "lab-login", "lab-cpu"} {
			if err := admit(defaults[name]); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}

// readManualValues returns the blocks of values in the manual.
func readManualValues(t *testing.T) (blocks []string) {
	page, err := os.ReadFile("../../../docs/operator/kubernetes.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, match := range regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllSubmatch(page, -1) {
		blocks = append(blocks, string(match[1]))
	}
	return blocks
}

func writeValues(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "values.yaml")
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

func writeFirstExample(t *testing.T) string { return writeValues(t, readManualValues(t)[0]) }

func TestChartAcceptsTheManualsValues(t *testing.T) {
	for _, block := range readManualValues(t) {
		output, err := runHelmOffline(t, "template", "lab", musterChart, "--values="+writeFirstExample(t), "--values="+writeValues(t, block))
		if err != nil {
			t.Errorf("%v\n%s\n%s", err, output, block)
		}
	}
}

func TestChartRefusesAPodTemplateThatBreaksItsPods(t *testing.T) {
	inPool := func(template string) string { return "pools: {cpu: {podTemplate: " + template + "}}" }
	for _, test := range []struct{ values, want string }{
		{inPool("{hostNetwork: true}"), "hostNetwork"},
		{inPool("{metadata: {labels: {app.kubernetes.io/component: x}}}"), "must not change the label app.kubernetes.io/component"},
		{inPool("{spec: {containers: [{name: node, $patch: delete}]}}"), "pools.cpu.podTemplate must keep the container node"},
		{inPool("{spec: {containers: [{name: agent, tty: true}]}}"), "name it node"},
		{inPool("{spec: {containers: [{image: x}]}}"), "each entry of pools.cpu.podTemplate.spec.containers needs the key name"},
		{inPool("{spec: {containers: [{name: node, resources: {limits: {nvidia.com/gpu: 1}}}]}}"), "would contradict the node shape"},
		{inPool("{spec: {containers: {name: node}}}"), "pools.cpu.podTemplate.spec.containers must be a list"},
		{inPool("{spec: {terminationGracePeriodSeconds: 5}}"), "use the pool's gracePeriodSeconds"},
		{inPool("{spec: {dnsConfig: {$patch: replace}}}"), "spec.dnsConfig.$patch is not supported"},
		{"controller: {podTemplate: {spec: {hostNetwork: true}}}", "controller.podTemplate cannot have hostNetwork"},
		{`api: {tlsNames: ["https://api.invalid"]}`, "without a scheme or port"},
	} {
		output, err := runHelmOffline(t, "template", "lab", musterChart, everyValue, "--values="+writeValues(t, test.values))
		if err == nil || !strings.Contains(output, test.want) {
			t.Errorf("%s: want a refusal with %q; got %v\n%.500s", test.values, test.want, err, output)
		}
	}
}
