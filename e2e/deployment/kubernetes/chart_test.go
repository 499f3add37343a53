//go:build integration

package kubernetes

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/muster-hpc/muster/e2e/deployment/kubernetes/kubetest"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

const (
	musterChart = "../../../ops/deploy/helm/muster"
	everyValue  = "--values=testdata/every-value.yaml"
	// The release "lab" is in the namespace "hpc".
	releaseObjects = "/api/v1/namespaces/hpc/"
)

// runHelmOffline runs a command of helm that needs no cluster.
func runHelmOffline(t *testing.T, args ...string) (string, error) {
	t.Helper()
	cmd := exec.Command(kubetest.Program(t, "helm"), args...)
	cmd.Env = []string{"HOME=" + t.TempDir()}
	output, err := cmd.CombinedOutput()
	return string(output), err
}

// readReleaseObject reads an object or list of the core group, such as "secrets/lab-ca".
func readReleaseObject[T corev1.Secret | corev1.ConfigMap | corev1.PodTemplate | corev1.PodList](t *testing.T, c *kubetest.Cluster, path string) T {
	t.Helper()
	var object T
	body, err := c.Get(releaseObjects + path)
	if err == nil {
		err = json.Unmarshal(body, &object)
	}
	if err != nil {
		t.Fatal(err)
	}
	return object
}

func TestChartPassesLint(t *testing.T) {
	for _, values := range []string{"--set=image=muster:1,sharedVolume.ephemeral=true", everyValue} {
		if output, err := runHelmOffline(t, "lint", "--strict", musterChart, values, "--set=metrics.enabled=true,metrics.podMonitor.enabled=true"); err != nil {
			t.Errorf("%v\n%s", err, output)
		}
	}
}

func TestChartRefusesBadValuesWithTheReason(t *testing.T) {
	for setting, want := range map[string]string{
		"image=":                              "image is required",
		"controller.replicas=4":               "controller.replicas is 4; use 1, 3 or 5",
		"controler.replicas=3":                "controler",
		"pools.cpu.memory=8GB":                "such as 900G or 1.5Ti",
		"pools.cpu.memory=8":                  "pools.cpu.memory is",
		"pools.cpu.shmSize=1g":                "pools.cpu.shmSize is",
		"controller.storage.size=0Gi":         "controller.storage.size is",
		"sharedVolume.size=big":               "sharedVolume.size is",
		"pools.gpu.gpuType=H100":              "write h100",
		"pools.gpu.gpuType=nvidia h100":       "write h100",
		"configuration.partitons=1":           "partitons",
		"users[1].name=alice":                 "the name alice is already taken",
		"groups[0].name=root":                 "taken by the group root",
		"groups[0].name=alice":                "the own group of user alice",
		"groups[0].gid=1000":                  "the gid 1000 is already taken",
		"groups[1].name=b,groups[1].gid=2000": "taken by the group physics",
		"pools.cpu.memory=256Mi":              "at least 512Mi",
		"pools.cpu.minNodes=101":              "pools.cpu.minNodes is above maxNodes",
		"pools.new.cpus=1":                    "pools.new.maxNodes is required",
		"pools.A_b.cpus=1":                    "part of host names",
		"pools.cpu.gpuType=h100":              "no gpus",
		"pools.cpu.extraResources.cpu=9":      "would contradict the node shape",
		"pools.cpu.runsContainers=false":      "jobImage needs pools.cpu.runsContainers",
		"users[1].uid=1000":                   "the uid 1000 is already taken",
		"users[1].name=a;b":                   "name",
		"sharedVolume.existingClaim=homes":    "give one",
		"sharedVolume.ephemeral=true":         "give one",
		"sharedVolume.size=":                  "sharedVolume is required",
		"configuration.cluster_name=x":        "use the values clusterName and pools",
	} {
		output, err := runHelmOffline(t, "template", "lab", musterChart, everyValue, "--set="+setting)
		if err == nil || !strings.Contains(output, want) {
			t.Errorf("%s: want a refusal with %q; got %v\n%.500s", setting, want, err, output)
		}
	}
}

func TestChartRendersValues(t *testing.T) {
	for setting, wanted := range map[string][]string{
		"pools.cpu.memory=900G,pools.gpu.memory=1.5Ti": {"memory: 858050M", "memory: 1572608M"},
		"jobImage=,pools.gpu.runsContainers=false":     {"- SYS_RESOURCE"},
		"pools.cpu.env[0].name=A":                      {",A\n", ",NCCL_IB_HCA,-PASSWORD,-URL,POD_IP\n"},
		"console.tlsSecret=":                           {",muster.invalid\n"},
		"controller.serviceAccountAnnotations.role=x":  {"role: x"},
		"pools.gpu.runsContainers=true":                {"MUSTER_GENERATE_CDI"},
		"controller.maintenance=true":                  {"- --maintenance", "mountPath: /var/log/muster"},
		`pools.cpu.annotations.karpenter\.sh/do-not-disrupt=no`: {
			`do-not-disrupt: "no"`, `do-not-disrupt: "true"`, `safe-to-evict: "false"`,
			"example.invalid/controller", "example.invalid/login", "example.invalid/api", "example.invalid/console",
		},
	} {
		output, err := runHelmOffline(t, "template", "lab", musterChart, everyValue, "--set="+setting)
		for _, want := range wanted {
			if err != nil || !strings.Contains(output, want) {
				t.Errorf("%s: want %q; got %v\n%.500s", setting, want, err, output)
			}
		}
	}
}

// Linux refuses an argument above 128 KiB, so no command may list the users.
func TestPodsDoNotGrowWithTheUsers(t *testing.T) {
	output, err := runHelmOffline(t, "template", "lab", musterChart, everyValue, "--show-only=templates/login.yaml", "--show-only=templates/pools.yaml")
	if err != nil || strings.Contains(output, "alice") || !strings.Contains(output, "name: homes") {
		t.Errorf("want pods that create homes and name no user; got %v\n%s", err, output)
	}
}

// thirdControllerClaim is what the StatefulSet leaves behind.
const thirdControllerClaim = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: state-lab-controller-2, namespace: hpc, annotations: {muster-hpc.github.io/cluster-name: "007"}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
`

func TestChartInstallsAndUpgrades(t *testing.T) {
	c := kubetest.Start(t, kubetest.Options{})
	c.CreateNamespace(t, "hpc")
	release := func(verb string, more ...string) []string {
		return append([]string{verb, "lab", musterChart, "--namespace=hpc", everyValue}, more...)
	}
	c.Helm(t, release("install")...)
	installed := readReleaseObject[corev1.Secret](t, c, "secrets/lab-ca")
	checkCA := func(t *testing.T) {
		t.Helper()
		if now := readReleaseObject[corev1.Secret](t, c, "secrets/lab-ca"); len(now.Data) != 4 || !reflect.DeepEqual(now.Data, installed.Data) {
			t.Error("the CA or a seed has changed")
		}
	}
	applyStrictly := []string{"apply", "--server-side", "--force-conflicts", "--dry-run=server", "--validate=strict", "--filename=-"}

	t.Run("objects pass strict validation", func(t *testing.T) {
		smallest := c.Helm(t, "template", "small", musterChart, "--namespace=hpc", "--set=image=muster:1,controller.replicas=1,existingSecret=own,sharedVolume.ephemeral=true")
		if strings.Contains(smallest, "kind: Secret") {
			t.Error("the chart makes a Secret besides existingSecret")
		}
		for _, manifest := range []string{c.Helm(t, "get", "manifest", "lab", "--namespace=hpc"), smallest} {
			if _, err := c.Try(t, manifest, "kubectl", applyStrictly...); err != nil {
				t.Error(err)
			}
		}
	})

	t.Run("a pool's pod has its limits, its text and no credentials", func(t *testing.T) {
		pod := readReleaseObject[corev1.PodTemplate](t, c, "podtemplates/lab-gpu").Template.Spec
		for name, want := range map[corev1.ResourceName]string{"cpu": "96", "memory": "1Ti", "nvidia.com/gpu": "8", "rdma/ib": "1"} {
			if got := pod.Containers[0].Resources.Limits[name]; got.String() != want {
				t.Errorf("the limit of %s is %s, want %s", name, &got, want)
			}
		}
		if used := pod.Containers[0].Resources.Claims; len(pod.ResourceClaims) != 1 || len(used) != 1 || used[0].Name != pod.ResourceClaims[0].Name {
			t.Errorf("the pod has the claims %v, and its container uses %v", pod.ResourceClaims, used)
		}
		if args := pod.Containers[0].Args; !slices.Contains(args, "--agent-option=reboot-program=/opt/$$(HOME): #x") {
			t.Errorf("an option has changed: %q", args)
		}
		hasToken := pod.AutomountServiceAccountToken == nil || *pod.AutomountServiceAccountToken
		hasSecret := slices.ContainsFunc(pod.Volumes, func(volume corev1.Volume) bool { return volume.Secret != nil })
		if hasToken || hasSecret {
			t.Errorf("the pod has credentials: %+v", pod)
		}
	})

	t.Run("muster accepts the cluster file", func(t *testing.T) {
		text := readReleaseObject[corev1.ConfigMap](t, c, "configmaps/lab-cluster").Data["cluster.yaml"]
		text, named := strings.CutPrefix(text, "cluster_name: \"007\"\n") // the test's cluster has another name
		if !named {
			t.Fatalf("the file does not begin with the cluster's name:\n%s", text)
		}
		file := filepath.Join(t.TempDir(), "cluster.yaml")
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		dev := cluster.Up(t, "--controllers=1", "--nodes=1")
		plan := dev.Run(dev.Dir, "muster", "apply", "--dry-run", "-f", file)
		const foundChanges = 5
		for _, want := range []string{"lab-gpu", "4090", "registry.invalid#pytorch:2", "10000000"} {
			if plan.Code != foundChanges || !strings.Contains(plan.Stdout, want) {
				t.Fatalf("want a plan with %q; got %+v", want, plan)
			}
		}
	})

	t.Run("an upgrade changes pools and keeps the CA", func(t *testing.T) {
		c.Helm(t, release("upgrade", "--set=image=registry.invalid/muster:2,pools.cpu.cpus=2,pools.gpu=null")...)
		checkCA(t)
		container := readReleaseObject[corev1.PodTemplate](t, c, "podtemplates/lab-cpu").Template.Spec.Containers[0]
		file := readReleaseObject[corev1.ConfigMap](t, c, "configmaps/lab-cluster").Data["cluster.yaml"]
		if container.Image != "registry.invalid/muster:2" || container.Resources.Limits.Cpu().Value() != 2 || !strings.Contains(file, "cpus: 2\n") {
			t.Errorf("pod and shape have not both changed:\n%+v\n%s", container, file)
		}
		if _, err := c.Get(releaseObjects + "podtemplates/lab-gpu"); err == nil || strings.Contains(file, "gpu") {
			t.Errorf("the removed pool is still there:\n%s", file)
		}
	})

	t.Run("helm template cannot replace the CA", func(t *testing.T) {
		secret := c.Helm(t, release("template", "--show-only=templates/secret.yaml")...)
		if _, err := c.Try(t, secret, "kubectl", applyStrictly...); err == nil || !strings.Contains(err.Error(), "immutable") {
			t.Errorf("want a refusal; got %v", err)
		}
	})

	t.Run("an upgrade does not take the quorum away", func(t *testing.T) {
		_, err := c.Try(t, "", "helm", release("upgrade", "--set=controller.replicas=1")...)
		if err == nil || !strings.Contains(err.Error(), "cannot fall from 3 to 1") {
			t.Errorf("want a refusal; got %v", err)
		}
	})

	t.Run("an upgrade that would half apply is refused beforehand", func(t *testing.T) {
		for _, setting := range []string{
			"controller.storage.size=2Gi", "controller.storage.className=other", "clusterName=other", "sharedVolume.size=1Gi", "sharedVolume.className=other",
		} {
			name, _, _ := strings.Cut(setting, "=")
			_, err := c.Try(t, "", "helm", release("upgrade", "--set=pools.cpu.cpus=7,"+setting)...)
			if err == nil || !strings.Contains(err.Error(), name+" cannot") {
				t.Errorf("%s: want a refusal; got %v", setting, err)
			}
		}
		if file := readReleaseObject[corev1.ConfigMap](t, c, "configmaps/lab-cluster").Data["cluster.yaml"]; strings.Contains(file, "cpus: 7\n") {
			t.Errorf("a refused upgrade has changed the cluster file:\n%s", file)
		}
		c.Helm(t, release("upgrade", "--set=controller.storage.size=1024Mi,controller.maintenance=true")...)
	})

	t.Run("a reinstall finds the CA and must fit the claims", func(t *testing.T) {
		c.Helm(t, "uninstall", "lab", "--namespace=hpc")
		if _, err := c.Try(t, thirdControllerClaim, "kubectl", "apply", "--filename=-"); err != nil {
			t.Fatal(err)
		}
		for setting, want := range map[string]string{"controller.replicas=1": "state-lab-controller-2 exists", "clusterName=other": "clusterName cannot"} {
			if _, err := c.Try(t, "", "helm", release("install", "--set="+setting)...); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: want a refusal with %q; got %v", setting, want, err)
			}
		}
		c.Helm(t, release("install")...)
		checkCA(t)
	})
}
