//go:build integration

package kubernetes

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/muster-hpc/muster/e2e/deployment/kubernetes/kubetest"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// imageVariable passes the unpacked image to the test's second run, which has no network.
const imageVariable = "MUSTER_TEST_IMAGE_DIR"

// unpackImage builds the image as `make image` does, reads it with skopeo, and leaves rootfs and config.json in the returned directory.
func unpackImage(t *testing.T, packages string) string {
	dir := t.TempDir()
	archive, copied, rootfs := filepath.Join(dir, "image.tar"), filepath.Join(dir, "copied"), filepath.Join(dir, "rootfs")
	build := exec.Command("ops/deploy/image/build.sh", cluster.Bin(t), archive)
	build.Dir = "../../.."
	build.Env = append(os.Environ(), "BASE=", "IMAGE=muster:test", "PACKAGES="+packages)
	mustSucceed(t, build)
	mustSucceed(t, exec.Command("skopeo", "copy", "--quiet", "oci-archive:"+archive+":test", "dir:"+copied))

	file, err := os.Open(filepath.Join(copied, "manifest.json"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	manifest, err := v1.ParseManifest(file)
	if err != nil {
		t.Fatal(err)
	}
	for _, layer := range manifest.Layers {
		mustSucceed(t, exec.Command("mkdir", "-p", "-m", "755", rootfs))
		mustSucceed(t, exec.Command("tar", "--numeric-owner", "--exclude=./dev/*", "-C", rootfs, "-xzf", filepath.Join(copied, layer.Digest.Hex)))
	}
	if err := os.Rename(filepath.Join(copied, manifest.Config.Digest.Hex), filepath.Join(dir, "config.json")); err != nil {
		t.Fatal(err)
	}
	return dir
}

// installUnderRunc installs the chart at an API server on the pods' bridge.
func installUnderRunc(t *testing.T, imageDir string, helmOptions ...string) *podRunner {
	for _, line := range []string{"link set lo up", "link add pods address 02:00:00:00:00:01 up type bridge", "address add " + podGateway + "/24 dev pods"} {
		cluster.IP(t, line)
	}
	api := kubetest.Start(t, kubetest.Options{Controllers: []string{"statefulset"}, Address: netip.MustParseAddrPort(podGateway + ":6443")})
	api.CreateNamespace(t, "hpc")
	api.Kubectl(t, "label", "namespace", "hpc", "pod-security.kubernetes.io/enforce=baseline")
	api.Helm(t, append([]string{"install", "lab", musterChart, "--namespace=hpc", "--values=testdata/small-pool.yaml"}, helmOptions...)...)

	r := &podRunner{t: t, api: api, dir: t.TempDir(), rootfs: filepath.Join(imageDir, "rootfs"), running: map[types.UID]*runcPod{}}
	text, err := os.ReadFile(filepath.Join(imageDir, "config.json"))
	r.check(err)
	var image v1.ConfigFile
	r.check(json.Unmarshal(text, &image))
	r.env = image.Config.Env
	return r
}

// hasImageAndOwnNetwork is cluster.OwnNetwork after building the image, which needs the machine's network.
func hasImageAndOwnNetwork(t *testing.T, packages string) bool {
	if os.Getenv(imageVariable) == "" {
		kubetest.Program(t, "helm")
		for _, program := range []string{"runc", "skopeo", "mmdebstrap"} {
			if _, err := exec.LookPath(program); err != nil || os.Getuid() != 0 {
				t.Skipf("needs root and %s: run .ci/install-image-tools", program)
			}
		}
		t.Setenv(imageVariable, unpackImage(t, packages))
	}
	return cluster.OwnNetwork(t)
}

func TestImageRunsTheChartsPodsAndCompletesAJob(t *testing.T) {
	if !hasImageAndOwnNetwork(t, "") {
		return
	}
	r := installUnderRunc(t, os.Getenv(imageVariable))
	pods := []string{"lab-controller-0", "lab-controller-1", "lab-controller-2", "lab-login-0"}
	r.waitReady(pods...)
	asAlice := func(script string) string { return r.execute("lab-login-0", "runuser", "-l", "alice", "-c", script) }

	if key := r.execute("lab-controller-0", "cat", "/var/lib/muster/recovery-key"); !strings.Contains(key, "AGE-SECRET-KEY-") {
		t.Error("the recovery key is not where the chart's notes say")
	}
	if secrets := r.execute("lab-login-0", "find", "/etc/muster-secrets", "/run", "-name", "ca.key", "-o", "-name", "controller-seed", "-o", "-name", "token"); secrets != "" {
		t.Errorf("the login pod has %s", secrets)
	}
	if open := asAlice(`find /etc/muster /run/muster /var/lib/muster /etc/muster-secrets/login-seed -maxdepth 0 -writable -print -o -type f -readable -print`); open != "" {
		t.Errorf("a user has access to %s", open)
	}

	// --mem=768 is the whole shape, which the pod must really offer.
	job := asAlice(`sbatch --parsable -N2 --mem=768 -o out --wrap 'id; srun hostname | sort'`)
	kubetest.Eventually(t, "the job completes", func() error {
		r.sync()
		if state := asAlice("sacct -nXP -o state -j " + job); state != "COMPLETED" {
			return fmt.Errorf("it is %s: %s", state, asAlice("muster why "+job+" || true"))
		}
		return nil
	})
	if got, want := asAlice("cat out"), "uid=1000(alice) gid=1000(alice) groups=1000(alice),2000(physics)\ncpu-1\ncpu-2"; got != want {
		t.Errorf("the job wrote %q, want %q", got, want)
	}
	kubetest.Eventually(t, "the idle compute pods are deleted", func() error {
		r.sync()
		if len(r.running) != len(pods) {
			return fmt.Errorf("%d pods run", len(r.running))
		}
		return nil
	})
	if nodes := r.started - len(pods); nodes != 2 {
		t.Errorf("the job took %d compute pods, want 2", nodes)
	}

	// Each comes back at another address; only the controller keeps a volume.
	r.api.Kubectl(t, "delete", "pod", "--namespace=hpc", "lab-controller-0", "lab-login-0")
	r.waitReady(pods...)
	if state := asAlice("sacct -nXP -o state -j " + job); state != "COMPLETED" {
		t.Errorf("after the pods were replaced, the job is %q", state)
	}
	r.checkLostVolumesFoundNoCluster(pods[:3])
}

func (r *podRunner) checkLostVolumesFoundNoCluster(controllers []string) {
	for _, name := range controllers {
		claim := filepath.Join(r.dir, "claim-state-"+name)
		r.check(os.Rename(claim, claim+".lost"))
	}
	r.api.Kubectl(r.t, append([]string{"delete", "pod", "--namespace=hpc"}, controllers...)...)
	firstNewPod := r.started + 1
	kubetest.Eventually(r.t, "the first controller waits for a restore", func() error {
		r.sync()
		for number := firstNewPod; number <= r.started; number++ {
			log, _ := os.ReadFile(filepath.Join(r.api.Dir, fmt.Sprintf("pod-%d-%s.log", number, controllers[0])))
			if strings.Contains(string(log), "restore a backup") {
				return nil
			}
		}
		return errors.New("its log does not say so")
	})
	if files := r.execute(controllers[0], "find", "/run/muster", "-name", "bootstrap.json"); files != "" {
		r.t.Errorf("the controller is about to found a cluster from %s", files)
	}

	r.api.Kubectl(r.t, "delete", "--namespace=hpc", "secret/lab-founded", "pod/"+controllers[0])
	r.waitReady(controllers...)
}
