//go:build integration

package rootless

import (
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

func TestSiteRuntimeGetsACopyWhereNoOverlayCanBeMounted(t *testing.T) {
	onlyUnder(t, "enroot", "apptainer")
	n := newNode(t)
	// The kernel refuses a user an overlay on a directory with a mount below it.
	must(t, unix.Mount(n.image+"/app", n.image+"/app", "", unix.MS_BIND, ""))
	defer func() { must(t, unix.Unmount(n.image+"/app", unix.MNT_DETACH)) }()
	before := n.describeTree(n.image)
	options := &apiv1.Container{Name: "box", Writable: new(true), SavePath: n.data + "/saved.sqsh"}
	n.start(n.plan(options, "echo two >>version; id -un")).expectParts("0:0", "the image is copied", "trainer\n")
	n.start(n.plan(&apiv1.Container{Name: "box"}, "cat version")).expect("0:0", "one\ntwo\n")
	saved, err := exec.Command("unsquashfs", "-cat", options.SavePath, "app/version").Output()
	if after := n.describeTree(n.image); err != nil || string(saved) != "one\ntwo\n" || after != before {
		t.Errorf("saved %q (%v); the image went from\n%s\nto\n%s", saved, err, before, after)
	}
}

func TestSiteRuntimeApptainerAddsTheDriverOnlyForGPUs(t *testing.T) {
	onlyUnder(t, "apptainer")
	n := newNode(t)
	path := "PATH=" + filepath.Dir(n.write("driver/nvidia-smi", "#!/bin/sh\necho driver\n"))
	const script = "/usr/bin/nvidia-smi 2>/dev/null; echo $LD_LIBRARY_PATH $CUDA_VISIBLE_DEVICES"
	withoutGPUs := n.plan(nil, script)
	withoutGPUs.Tasks[0].Env = []string{path}
	n.start(withoutGPUs).expect("0:0", "\n")
	for _, writable := range []bool{false, true} {
		plan := n.plan(&apiv1.Container{Writable: &writable, Env: []string{"LD_LIBRARY_PATH"}}, script)
		plan.Containers[0].Gpus = []*supervisorv1.ContainerGpu{{Index: 1}}
		plan.Tasks[0].Env = []string{path, "LD_LIBRARY_PATH=/job", "CUDA_VISIBLE_DEVICES=1"}
		n.start(plan).expect("0:0", "driver\n/job:/.singularity.d/libs 1\n")
	}
}

func TestSiteRuntimeApptainerRefusesAFlagThatItCannotApply(t *testing.T) {
	onlyUnder(t, "apptainer")
	n := newNode(t)
	n.start(n.plan(&apiv1.Container{Mounts: []*apiv1.ContainerMount{bind(n.data, "/data", "noexec")}}, "true")).
		expectParts("1:0", "cannot mount /data with noexec; remove that flag")
}

func TestSiteRuntimeTakesAnyPathAsAMount(t *testing.T) {
	n := newNode(t)
	source := filepath.Dir(n.write(`a "b",c:${HOME}$(id)/file`, "text\n"))
	n.start(n.plan(&apiv1.Container{Mounts: []*apiv1.ContainerMount{bind(source, "/tmp/x y")}}, "cat '/tmp/x y/file'")).expect("0:0", "text\n")
}

func TestSiteRuntimeEnrootRunsItsHooksOnce(t *testing.T) {
	onlyUnder(t, "enroot")
	n := newNode(t)
	// NVIDIA's hook executes this program with the root as its last argument.
	program := n.write("driver/nvidia-container-cli", "#!/bin/sh\nfor root; do :; done\necho $5 >>$root/app/driver\n")
	n.write("image/etc/environment", "NVIDIA_VISIBLE_DEVICES=all\nPYTORCH_VERSION=2\n")
	n.write("data/.config/enroot/environ.d/fabric.env", "FABRIC=site\n")
	const script = "echo $RANK $FABRIC $(cat driver)"
	plan := n.plan(nil, script, script)
	plan.Tasks[0].Env[0] = "PATH=" + filepath.Dir(program)
	n.start(plan).expect("0:0 0:0", "0 site --device=all\n1 site --device=all\n")
}
