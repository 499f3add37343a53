//go:build integration

package live

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/muster-hpc/muster/e2e/deployment/kubernetes/kubetest"
)

// The steps follow one release from install to uninstall. The job of testdata/train.sh runs from the eviction to its own step.
// The steps after that one do not depend on earlier ones, so -run can select them; the reasons need the upgrade.
func TestReleaseOnALiveCluster(t *testing.T) {
	r := installRelease(t)
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"three controllers become ready", r.testInstall},
		{"a job of two nodes gets two pods, which go after the idle time", r.testJobFromZero},
		{"an evicted job saves and resumes", r.testEviction},
		{"a rolling upgrade keeps the quorum and the job", r.testUpgrade},
		{"the disruption budget keeps two controllers", r.testDisruptionBudget},
		{"the job outlives new addresses of all controllers", r.testNewAddresses},
		{"a job whose pod vanishes restarts and completes", r.testVanishedPod},
		{"pods that cannot run become the reason of their job", r.testReasons},
		{"the recovery cases pass in default pods", r.testRecoveryCases},
		{"machines fail beside a silent evaluation", r.testMachines},
		{"an uninstall under a running job leaves no pod", r.testUninstall},
	} {
		if !t.Run(step.name, step.run) {
			return
		}
	}
}

// findWritable prints those of Muster's directories that the user can write to. The kubelet creates them with mode 0777.
const findWritable = "find /etc/muster /run/muster /var/lib/muster -maxdepth 0 -writable"

func (r release) testInstall(t *testing.T) {
	for _, pod := range r.pods(t, "controller") {
		if restarts := pod.Status.ContainerStatuses[0].RestartCount; restarts > 0 {
			t.Errorf("%s needed %d restarts", pod.Name, restarts)
		}
	}
	if pods := r.pods(t, "node"); len(pods) > 0 {
		t.Errorf("without a job there are the pods %v", identify(pods))
	}
	if writable, err := r.tryAsAlice(t, "", findWritable); err != nil || writable != "" {
		t.Errorf("in the login pod, alice can write to %q (%v)", writable, err)
	}
}

func (r release) testJobFromZero(t *testing.T) {
	job := r.submit(t, "--nodes=2 --output=first.out", `#!/bin/bash -e
		srun bash -c 'echo "$(id -un) on $(hostname)"'
		for node in $(scontrol show hostnames); do until getent hosts $node; do sleep 1; done; done
		echo "resolved; writable: [$(`+findWritable+`)]"
		until [ -e counted ]; do sleep 0.5; done`)
	waitForFile(t, "first.out", "alice on cpu-1", "alice on cpu-2", "resolved; writable: []")
	if pods := r.pods(t, "node"); len(pods) != 2 {
		t.Errorf("the job has made the pods %v", identify(pods))
	}
	touch(t, "counted")
	r.waitForOutput(t, "scontrol show job "+job, "JobState=COMPLETED")
	r.waitUntilGone(t, "node")
}

func (r release) testEviction(t *testing.T) {
	script, err := os.ReadFile("testdata/train.sh")
	if err != nil {
		t.Fatal(err)
	}
	r.submit(t, "", string(script))
	waitForFile(t, "train.out", "attempt 1 resumes from step 0")
	if err := r.evict(t, r.pods(t, "node")[1].Name); err != nil {
		t.Fatal(err)
	}
	waitForFile(t, "train.out", "attempt 2 resumes from step 700", "attempt 2 runs rank 0", "attempt 2 runs rank 1")
	r.waitUntilReady(t, "node", 2)
}

// keepsTheJob checks that the training job runs on in the same pods after a change.
func (r release) keepsTheJob(t *testing.T, change func()) {
	t.Helper()
	before := identify(r.readyPods(t, "node"))
	change()
	r.waitForOutput(t, "scontrol show job 2", "JobState=RUNNING")
	r.waitForOutput(t, "scontrol show job 2", "Restarts=1")
	r.waitForOutput(t, "srun --jobid=2 --overlap --nodes=2 echo reached | wc -l", "2")
	if after := identify(r.readyPods(t, "node")); !slices.Equal(before, after) {
		t.Errorf("the job's pods were %v, and are %v", before, after)
	}
}

func (r release) testUpgrade(t *testing.T) {
	isOld := func(pod corev1.Pod) bool { return pod.Spec.Containers[0].Image != "localhost/muster:new" }
	r.keepsTheJob(t, func() {
		r.Helm(t, "upgrade", "lab", chart, "--namespace", namespace, "--values", "testdata/values.yaml", "--values", "testdata/upgrade.yaml")
		kubetest.Eventually(t, "controllers and login pod run the new image", func() error {
			controllers := r.readyPods(t, "controller")
			if len(controllers) < 2 {
				t.Fatalf("only %v is ready", identify(controllers))
			}
			if upgraded := slices.DeleteFunc(append(controllers, r.readyPods(t, "login")...), isOld); len(upgraded) < 4 {
				return fmt.Errorf("only %v do", identify(upgraded))
			}
			return nil
		})
	})
}

func (r release) testDisruptionBudget(t *testing.T) {
	kubetest.Eventually(t, "one controller is evicted", func() error { return r.evict(t, "lab-controller-0") })
	if err := r.evict(t, "lab-controller-1"); err == nil || !strings.Contains(err.Error(), "disruption budget") {
		t.Errorf("the eviction of a second controller: %v", err)
	}
	r.waitUntilReady(t, "controller", 3)
}

func (r release) testNewAddresses(t *testing.T) {
	before := r.pods(t, "controller")
	r.keepsTheJob(t, func() {
		r.Kubectl(t, "delete", "pods", "--namespace", namespace, "--selector=app.kubernetes.io/component=controller")
		r.waitUntilReady(t, "controller", 3)
	})
	for i, pod := range r.pods(t, "controller") {
		if pod.Status.PodIP == before[i].Status.PodIP {
			t.Errorf("%s has kept its address, so this step shows nothing", pod.Name)
		}
	}
}

func (r release) testVanishedPod(t *testing.T) {
	r.Kubectl(t, "delete", "pod", "--namespace", namespace, "--force", r.pods(t, "node")[0].Name)
	waitForFile(t, "train.out", "attempt 3 resumes from step 700", "attempt 3 runs rank 0", "attempt 3 runs rank 1")
	touch(t, "finish")
	r.waitForOutput(t, "scontrol show job 2", "JobState=COMPLETED")
	r.waitUntilGone(t, "node")
}

func (r release) testReasons(t *testing.T) {
	reasons := map[string]string{"huge": "Insufficient cpu", "absent": "cannot use image localhost/absent:1", "crash": "no-such-option"}
	jobs := map[string]string{}
	for pool := range reasons {
		jobs[pool] = r.submit(t, "--partition="+pool, "#!/bin/sh\ntrue")
	}
	for _, pool := range []string{"absent", "crash", "huge"} {
		r.waitForOutput(t, "muster why "+jobs[pool], reasons[pool])
		r.waitForOutput(t, "scancel "+jobs[pool], "")
	}
	r.waitUntilGone(t, "node")
}

func (r release) testUninstall(t *testing.T) {
	r.submit(t, "--output=last.out", "#!/bin/sh\necho started; sleep 3600")
	waitForFile(t, "last.out", "started")
	r.Helm(t, "uninstall", "lab", "--namespace", namespace)
	for _, component := range []string{"controller", "login", "node"} {
		r.waitUntilGone(t, component)
	}
	kubetest.Eventually(t, "the join tokens are gone", func() error {
		if names := r.Kubectl(t, "get", "secrets", "--namespace", namespace, "--selector=muster-hpc.github.io/pool", "--output=name"); names != "" {
			return fmt.Errorf("there are %s", names)
		}
		return nil
	})
}

// touch creates a file in alice's home, for which a job waits.
func touch(t *testing.T, name string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(home, name), nil, 0o644); err != nil {
		t.Fatal(err)
	}
}
