//go:build integration

package rootless

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// canWrite prints, for each of the paths that follow it, whether a file can be created there.
const canWrite = `w() { for dir; do touch $dir/new 2>/dev/null && echo $dir rw || echo $dir ro; done; }; w `

func TestMountsHaveTheirFlagsAndNeverChangeTheImage(t *testing.T) {
	n := newNode(t)
	before := n.describeTree(n.image)
	options := &apiv1.Container{Mounts: []*apiv1.ContainerMount{
		bind(n.data, "/deep/rw", "rprivate"), bind(n.data, "/deep/ro", "ro", "nosuid", "x-create=dir"), bind(n.data+"/input", "/app/file"),
		bind("/absent", "/optional", "nofail"),
		{Kind: apiv1.ContainerMountKind_CONTAINER_MOUNT_KIND_TMPFS, Target: "/scratch"},
		{Kind: apiv1.ContainerMountKind_CONTAINER_MOUNT_KIND_UMOUNT, Target: "/etc/hosts"},
	}}
	script := canWrite + "/app /deep/rw /deep/ro /scratch /tmp /var/run /var/lock; cat file; grep /etc/hosts /proc/mounts; ls " + n.data + " 2>/dev/null; true"
	n.start(n.plan(options, script)).expect("0:0", "/app ro\n/deep/rw rw\n/deep/ro ro\n/scratch rw\n/tmp rw\n/var/run rw\n/var/lock rw\ndata\n")

	options.Writable = new(true)
	n.start(n.plan(options, "rm version; "+canWrite+"/app")).expect("0:0", "/app rw\n")
	if after := n.describeTree(n.image); after != before {
		t.Errorf("the image changed from\n%s\nto\n%s", before, after)
	}
}

func TestFileOnARestrictedFileSystemCanBeMountedReadOnly(t *testing.T) {
	onlyUnder(t, "runc", "crun") // The others leave the mounts below a read-only directory writable.
	n := newNode(t)
	must(t, unix.Mount("tmpfs", n.data, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC|unix.MS_NOATIME, ""))
	defer func() { must(t, unix.Unmount(n.data, unix.MNT_DETACH)) }()
	file := n.write("data/file", "data\n")
	n.giveTo(n.data, uid)
	options := &apiv1.Container{Mounts: []*apiv1.ContainerMount{bind(file, "/file", "ro"), bind(n.dir, "/dir", "ro")}}
	n.start(n.plan(options, "touch /file 2>/dev/null || cat /file; "+canWrite+"/dir/data")).expect("0:0", "data\n/dir/data ro\n")
}

func TestMountsHaveTheUsersRights(t *testing.T) {
	n := newNode(t)
	private, team := filepath.Dir(n.write("private/inner/file", "private\n")), filepath.Dir(n.write("team/inner/file", "team\n"))
	must(t, os.Chmod(filepath.Dir(private), 0o700))
	must(t, os.Chown(filepath.Dir(team), 0, otherGroup))
	must(t, os.Chmod(filepath.Dir(team), 0o750))
	for _, remap := range []bool{false, true} {
		mounting := func(source string) *supervisorv1.StepPlan {
			return n.plan(&apiv1.Container{RemapRoot: &remap, Mounts: []*apiv1.ContainerMount{bind(source, "/m")}}, "cat /m/file")
		}
		n.start(mounting(private)).expectParts("1:0", "permission denied")
		n.start(mounting(team)).expect("0:0", "team\n")
	}
}

func TestLinksOfTheImageStayInItsRoot(t *testing.T) {
	onlyUnder(t, "runc", "crun")
	n := newNode(t)
	n.write("data/passwd", "of-the-node:x:1:1::/:\n")
	must(t, os.RemoveAll(n.image+"/etc"))
	must(t, os.Symlink(n.data, n.image+"/etc"))
	must(t, os.Symlink("../../../../../.."+n.data, n.image+"/link"))
	// The image has a directory of the same name, which is what its links mean.
	n.write("image"+n.data+"/passwd", "of-the-image:x:1:1::/:\n")
	n.giveTo(n.data, uid)
	n.giveTo(n.image, uid)
	before := n.describeTree(n.data)
	options := &apiv1.Container{Mounts: []*apiv1.ContainerMount{bind(n.image+"/app", "/link/target")}}
	n.start(n.plan(options, "id -un; id -un of-the-image; cat /link/target/version")).expect("0:0", "trainer\nof-the-image\none\n")
	if after := n.describeTree(n.data); after != before {
		t.Errorf("the node's directory changed from\n%s\nto\n%s", before, after)
	}
}

func TestDirectoryOfAnotherOwnerServesAsImage(t *testing.T) {
	n := newNode(t)
	n.giveTo(n.image, 0)
	n.start(n.plan(&apiv1.Container{Mounts: []*apiv1.ContainerMount{bind(n.data, "/app/data")}}, "id -un; cat data/input version")).
		expect("0:0", "trainer\ndata\none\n")
}

func TestRemappedRootIsStillTheUser(t *testing.T) {
	n := newNode(t)
	options := &apiv1.Container{RemapRoot: new(true), MountHome: new(true), Mounts: []*apiv1.ContainerMount{bind(n.data, "/ro", "ro")}}
	script := "id -un; "
	if !isSiteRuntime(runtimeName()) { // Their mounts are not locked.
		script += "mount -o remount,rw,bind /ro 2>/dev/null; "
	}
	n.start(n.plan(options, script+canWrite+"/ro $HOME; cat "+n.data+"/input")).
		expect("0:0", "root\n/ro ro\n/root rw\ndata\n")
	var info unix.Stat_t
	must(t, unix.Stat(n.data+"/new", &info))
	if info.Uid != uid {
		t.Errorf("the file belongs to %d", info.Uid)
	}
}

func TestNamespacesAreTheNodesUnlessUnshared(t *testing.T) {
	n := newNode(t)
	var script string
	for _, kind := range []string{"pid", "net", "ipc", "uts"} {
		own, err := os.Readlink("/proc/self/ns/" + kind)
		must(t, err)
		script += fmt.Sprintf(`[ "$(readlink /proc/self/ns/%s)" = %q ] && echo %[1]s; `, kind, own)
	}
	n.start(n.plan(nil, script)).expect("0:0", "pid\nnet\nipc\nuts\n")
	if _, err := os.Stat("/dev/log"); err != nil && runtimeName() == "enroot" {
		t.Skip("enroot needs /dev/log to unshare IPC")
	}
	options := &apiv1.Container{Unshare: []apiv1.ContainerNamespace{
		apiv1.ContainerNamespace_CONTAINER_NAMESPACE_NET, apiv1.ContainerNamespace_CONTAINER_NAMESPACE_IPC, apiv1.ContainerNamespace_CONTAINER_NAMESPACE_UTS,
	}}
	n.start(n.plan(options, script+"ip link show lo | grep -c UP")).expect("0:0", "pid\n1\n")
}

func TestEntrypointRunsOnceAndPreparesEveryTask(t *testing.T) {
	n := newNode(t)
	n.write("image/bin/entry", "#!/bin/sh\necho banner; echo once >>/tmp/runs; export MADE=$GIVEN-$1; unset DROPPED; shift; cd /etc; exec \"$@\"\n")
	planWith := func(options *apiv1.Container, entrypoint ...string) *supervisorv1.StepPlan {
		script := "echo $SLURM_PROCID $MADE $DROPPED $(pwd) $(cat /tmp/runs 2>/dev/null)"
		plan := n.plan(options, script, script)
		image := plan.Containers[0].Image
		image.Entrypoint, image.Env = entrypoint, append(image.Env, "GIVEN=image", "DROPPED=kept")
		plan.Tasks[0].Env = append(plan.Tasks[0].Env, "GIVEN=job")
		return plan
	}
	n.start(planWith(nil, "entry", "x")).expect("0:0 0:0", "0 kept /app\n1 kept /app\n")
	n.start(planWith(&apiv1.Container{Entrypoint: new(true)}, "entry", "x")).expect("0:0 0:0", "0 image-x /etc once\n1 image-x /etc once\n")
	logged := &apiv1.Container{Entrypoint: new(true), EntrypointLog: new(true), Env: []string{"GIVEN"}, WorkDir: "/bin"}
	n.start(planWith(logged, "entry", "x")).expect("0:0 0:0", "banner\n0 job-x /bin once\n1 job-x /bin once\n")

	on := &apiv1.Container{Entrypoint: new(true)}
	n.start(planWith(on, "sh", "-c", "echo no license; exit 4")).expectParts("1:0 1:0", "exit status 4", "no license")
	n.start(planWith(on, "true")).expectParts("1:0 1:0", "did not execute its arguments")
	n.start(planWith(on, "absent")).expectParts("1:0 1:0", "the entrypoint absent cannot be started")

	hanging := n.start(planWith(logged, "sh", "-c", "echo waiting; exec sleep 1000"))
	hanging.awaitOutput("waiting")
	_, err := hanging.End(hanging.ctx, &supervisorv1.Terminate{GraceMs: uint32(patience.Milliseconds())})
	must(t, err)
	hanging.expect("0:15 0:15", "waiting\n")
}

func TestSavedFileHasTheChangesAndNoMounts(t *testing.T) {
	n := newNode(t)
	if _, err := exec.LookPath("unsquashfs"); err != nil {
		t.Skip("needs squashfs-tools (.ci/install-containers)")
	}
	options := &apiv1.Container{Writable: new(true), SavePath: n.data + "/saved.sqsh", Mounts: []*apiv1.ContainerMount{bind(n.data, "/app/data")}}
	n.start(n.plan(options, "rm version; echo two >added")).expect("0:0", "")
	listing, err := exec.Command("unsquashfs", "-l", "-d", "", options.SavePath, "app").Output()
	must(t, err)
	if want := "\n/app\n/app/added\n/app/data\n"; string(listing) != want {
		t.Errorf("the file has %q, want %q", listing, want)
	}

	options.SavePath = n.dir + "/denied.sqsh"
	n.start(n.plan(options, "true")).expectParts("1:0", "denied.sqsh", "permission denied")
}

func TestNamedContainerKeepsItsFilesAndIsJoinedWhileItRuns(t *testing.T) {
	n := newNode(t)
	byName := func(mode apiv1.ContainerNameMode, script string) *step {
		plan := n.plan(&apiv1.Container{Name: "box", NameMode: mode, Writable: new(true)}, script)
		plan.Containers[0].Image = nil
		return n.start(plan)
	}
	const (
		auto   = apiv1.ContainerNameMode_CONTAINER_NAME_MODE_UNSPECIFIED
		create = apiv1.ContainerNameMode_CONTAINER_NAME_MODE_CREATE
		join   = apiv1.ContainerNameMode_CONTAINER_NAME_MODE_EXEC
		noJoin = apiv1.ContainerNameMode_CONTAINER_NAME_MODE_NO_EXEC
	)
	byName(auto, "true").expectParts("1:0", "there is no container box")
	n.start(n.plan(&apiv1.Container{Name: "box", NameMode: create, Writable: new(true)}, "echo kept >file; touch /tmp/old")).expect("0:0", "")
	byName(create, "true").expectParts("1:0", "exists already")
	byName(join, "true").expectParts("1:0", "is not running")

	first := byName(auto, "ls /tmp; touch /tmp/first; echo ready; until [ -e /tmp/second ]; do sleep 0.02; done")
	first.awaitOutput("ready")
	byName(noJoin, "cat file; ls /tmp; touch dropped").expect("0:0", "kept\n")
	second := byName(join, "touch /tmp/second; until [ -e /tmp/third ]; do sleep 0.02; done")
	first.expect("0:0", "ready\n")
	must(t, os.RemoveAll(filepath.Join(first.dir, "containers")))
	byName(auto, "ls /tmp . && touch /tmp/third").expect("0:0", ".:\nfile\nversion\n\n/tmp:\nfirst\nsecond\n")
	second.expect("0:0", "")

	must(t, os.Rename(n.image, n.image+"2"))
	byName(auto, "true").expectParts("1:0", "has lost its image")
	n.image += "2"
	n.start(n.plan(&apiv1.Container{Name: "box"}, "ls")).expectParts("0:0", "is created again", "\nversion\n")
}

func TestStepsThatStartTogetherShareOneNamedContainer(t *testing.T) {
	n := newNode(t)
	var steps []*step
	for i := range 3 {
		script := fmt.Sprintf("touch /tmp/%d; until [ -e /tmp/0 -a -e /tmp/1 -a -e /tmp/2 ]; do sleep 0.02; done", i)
		steps = append(steps, n.start(n.plan(&apiv1.Container{Name: "box"}, script)))
	}
	for _, s := range steps {
		s.expect("0:0", "")
	}
}

func TestOnlyAllocatedGPUsEnterThroughCDI(t *testing.T) {
	onlyUnder(t, "runc", "crun")
	n := newNode(t)
	withGPU := func(script string) *supervisorv1.StepPlan {
		plan := n.plan(nil, script)
		plan.Containers[0].Gpus = []*supervisorv1.ContainerGpu{{Index: 1, Uuid: "GPU-b"}}
		return plan
	}
	n.start(withGPU("echo ran")).expectParts("0:0", "no CDI specification of GPUs", "ran\n")

	library := n.write("driver/libcuda.so", "driver\n")
	// crun fails a hook that exits before it has been sent the container's state.
	hook := n.write("driver/hook", "#!/bin/sh\ncat >/dev/null\necho ran >"+n.data+"/hook\n")
	n.write("cdi/gpu.json", fmt.Sprintf(`{"cdiVersion": "0.6.0", "kind": "example.com/gpu", "devices": [
		{"name": "GPU-a", "containerEdits": {"deviceNodes": [{"path": "/dev/testgpu0", "hostPath": "/dev/null"}]}},
		{"name": "GPU-b", "containerEdits": {"deviceNodes": [{"path": "/dev/testgpu1", "hostPath": "/dev/zero"}]}}],
		"containerEdits": {"env": ["DRIVER=1"], "hooks": [{"hookName": "createContainer", "path": %q}],
		"mounts": [{"hostPath": %q, "containerPath": "/usr/lib/libcuda.so", "options": ["ro", "nosuid", "nodev", "bind"]}]}}`, hook, library))
	n.start(withGPU("stat -c '%n %t:%T' /dev/testgpu*; cat /usr/lib/libcuda.so; echo $DRIVER; true </dev/ptmx; ls -d /dev/shm")).
		expect("0:0", "/dev/testgpu1 1:5\ndriver\n1\n/dev/shm\n")
	_, err := os.Stat(n.data + "/hook")
	must(t, err)
}

// NVIDIA's hooks create links and update the linker's cache in the root that the runtime names on their standard input.
func TestCDIHookWritesIntoARootThatTasksCannotChange(t *testing.T) {
	onlyUnder(t, "runc", "crun")
	n := newNode(t)
	hook := n.write("driver/hook", `#!/bin/sh
PATH=/usr/bin:/bin
bundle=$(tr -d '\n' | sed 's/.*"bundle": *"\([^"]*\)".*/\1/')
ln -s version "$bundle/root/app/linked"
`)
	n.write("cdi/gpu.json", fmt.Sprintf(`{"cdiVersion": "0.6.0", "kind": "example.com/gpu",
		"devices": [{"name": "0", "containerEdits": {"hooks": [{"hookName": "createContainer", "path": %q}]}}]}`, hook))
	plan := n.plan(&apiv1.Container{RemapRoot: new(true)}, "cat linked; mount -o remount,rw,bind / 2>/dev/null; "+canWrite+"/app /tmp")
	plan.Containers[0].Gpus = []*supervisorv1.ContainerGpu{{Index: 0}}
	n.start(plan).expect("0:0", "one\n/app ro\n/tmp rw\n")
}
