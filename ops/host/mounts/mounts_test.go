package mounts

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
)

func TestTableLeavesOutWhatNodesDoNotShare(t *testing.T) {
	table := parseTable(`# fs:/old /old nfs defaults 0 0
/dev/sda1 / ext4 rw 0 0
/dev/sda2 none swap sw 0 0
tmpfs /tmp tmpfs rw 0 0
tmpfs /dev/shm tmpfs rw 0 0
fs:/a /data\040set/ nfs rw 0 0
fs:/b /backup nfs noauto 0 0
auto.home /home autofs rw 0 0
fs:/c /home/alice nfs rw 0 0
sshfs /home/alice/remote fuse.sshfs rw,user_id=5001 0 0
gcsfuse /bucket fuse rw,user_id=0 0 0
`)
	if got, want := table.Points(), []string{"/bucket", "/data set", "/home/alice"}; !slices.Equal(got, want) {
		t.Errorf("mount points %q, want %q", got, want)
	}
	if got := table.Containing("/home/alice/run/1"); got != "/home/alice" {
		t.Errorf("the containing mount is %s", got)
	}
}

func TestMissingMountIsToldFromOtherLayouts(t *testing.T) {
	root, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	err = errors.Join(os.Mkdir(root+"/bare", 0o755), os.MkdirAll(root+"/used/run", 0o755), os.Symlink("bare/run", root+"/link"))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, dir, point       string
		byJob, byNode, missing bool
	}{
		{"below a bare mount point", "bare/run", "bare", true, false, true},
		{"the bare mount point itself", "bare", "bare", false, true, true},
		{"through a dangling link", "link/ckpt", "bare", true, false, true},
		{"no mount is expected", "bare/run", "bare", false, false, false},
		{"the file server's own disk", "used/run", "used", true, false, false},
		{"a typo on the file server", "used/rnu", "used", true, false, false},
		{"only the submit host has the mount point", "none/run", "none", true, false, false},
		{"written on the bare mount point", "used/run", "used", true, true, true},
		{"stray files on the bare mount point", "used/other", "used", false, true, true},
	} {
		l, err := Locate(filepath.Join(root, c.dir))
		if err != nil {
			t.Fatal(err)
		}
		point := filepath.Join(root, c.point)
		var ofJob []string
		if c.byJob {
			ofJob = []string{point}
		}
		got := l.MissingMount(ofJob, func(p string) bool { return c.byNode && p == point })
		if (got == point) != c.missing {
			t.Errorf("%s: missing mount %q", c.name, got)
		}
	}
}

func TestLinkLoopEnds(t *testing.T) {
	loop := filepath.Join(t.TempDir(), "loop")
	if err := os.Symlink("loop", loop); err != nil {
		t.Fatal(err)
	}
	if l, err := Locate(loop); err != nil || !errors.Is(l.Err, syscall.ELOOP) || IsOutage(l.Err) {
		t.Errorf("%v, %v", l.Err, err)
	}
}
