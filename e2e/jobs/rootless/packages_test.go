//go:build integration

package rootless

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestChangesOfOwnerAndIdentitySucceedOnlyInAContainer(t *testing.T) {
	n := newNode(t)
	const script = "touch /tmp/f && busybox chown 7:5 /tmp/f && busybox chown -h 7:5 /tmp/f && stat -c %u /tmp/f"
	n.start(n.plan(nil, script)).expect("0:0", "54321\n")
	n.write("image/bin/entry", "#!/bin/sh\nbusybox chown 7:5 /tmp && exec \"$@\"\n")
	n.write("image/etc/passwd", "root:x:0:0::/:/bin/sh\ndaemon:x:7:5::/:/bin/sh\n")
	plan := n.plan(&apiv1.Container{RemapRoot: new(true), Entrypoint: new(true)}, script+"; busybox su daemon -c 'id -u'")
	plan.Containers[0].Image.Entrypoint = []string{"entry"}
	n.start(plan).expect("0:0", "0\n0\n")

	outside := n.plan(nil, "/bin/chown 7:5 "+n.data+"/input")
	outside.Containers, outside.WorkDir, outside.Tasks[0].Env = nil, "/", []string{"PATH=/usr/bin:/bin"}
	n.start(outside).expectParts("1:0", "not permitted")
}

// The image borrows the machine's /usr, and with it the real apt, dpkg and tar.
func TestAptInstallsAPackageWithFilesOfOtherOwners(t *testing.T) {
	n := newNode(t)
	if _, err := exec.LookPath("apt-get"); err != nil {
		t.Skip("needs apt")
	}
	n.write("package/DEBIAN/control", "Package: demo\nVersion: 1\nArchitecture: all\nMaintainer: Test <test@example.org>\nDescription: demo\n")
	must(t, os.Chown(n.write("package/opt/demo", "installed\n"), 0, 4))
	build := exec.Command("sh", "-ec", `dpkg-deb -Zgzip --build ../package demo.deb; tar -cf other.tar -C ../package opt
		{ cat ../package/DEBIAN/control; echo Filename: ./demo.deb; echo Size: $(stat -c %s demo.deb); echo SHA256: $(sha256sum <demo.deb | cut -c-64); } >Packages`)
	build.Dir = n.data
	if output, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	n.write("image/etc/passwd", "root:x:0:0::/root:/bin/sh\n_apt:x:42:65534::/:/bin/false\n")
	n.write("image/etc/group", "root:x:0:\nadm:x:4:\n")
	n.write("image/etc/apt/sources.list", "deb [trusted=yes] copy:/repository ./\n")
	n.write("image/var/lib/dpkg/status", "")
	for _, dir := range []string{"etc/apt/apt.conf.d", "var/lib/dpkg/updates", "var/lib/apt/lists/partial", "var/cache/apt/archives/partial", "var/log/apt"} {
		must(t, os.MkdirAll(filepath.Join(n.image, dir), 0o755))
	}
	for _, dir := range []string{"lib", "lib64", "sbin"} {
		must(t, os.Symlink("usr/"+dir, filepath.Join(n.image, dir)))
	}
	n.giveTo(n.image, uid)
	options := &apiv1.Container{RemapRoot: new(true), Writable: new(true), Mounts: []*apiv1.ContainerMount{
		bind("/usr", "/usr", "ro"), bind(n.data, "/repository", "ro"),
	}}
	n.start(n.plan(options, "PATH=/usr/sbin:/usr/bin; apt-get update && apt-get install -y demo && tar -xf /repository/other.tar -C /tmp && cat /opt/demo /tmp/opt/demo")).
		expectParts("0:0", "installed\ninstalled\n")
}

func TestRootHasTheFilesOfOtherOwnersOnlyInAContainerThatIsSaved(t *testing.T) {
	onlyUnder(t, "runc", "crun")
	n := newNode(t)
	if _, err := exec.LookPath("mksquashfs"); err != nil {
		t.Skip("needs squashfs-tools (.ci/install-containers)")
	}
	private := n.write("image/private", "old\n")
	must(t, os.Chown(private, 42, 42))
	must(t, os.Chmod(private, 0o600))
	changeAsRoot := func(savePath string) *step {
		plan := n.plan(&apiv1.Container{Writable: new(true), SavePath: savePath}, "echo new >>/private")
		plan.Uid, plan.Gid = 0, 0
		return n.start(plan)
	}
	changeAsRoot("").expectParts("1:0", "Permission denied")
	changeAsRoot(n.data+"/saved.sqsh").expect("0:0", "")
	if got, err := exec.Command("unsquashfs", "-cat", n.data+"/saved.sqsh", "private").Output(); string(got) != "old\nnew\n" {
		t.Errorf("the saved file has %q: %v", got, err)
	}
}
