package container

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestItemsBecomeMountsOfTheRuntime(t *testing.T) {
	source := t.TempDir()
	if err := os.Mkdir(filepath.Join(source, "sub"), 0o700); err != nil {
		t.Fatal(err)
	}
	bind := func(target string, flags ...string) *apiv1.ContainerMount {
		return &apiv1.ContainerMount{Source: source, Target: target, Flags: flags}
	}
	umount := func(target string) *apiv1.ContainerMount {
		return &apiv1.ContainerMount{Kind: apiv1.ContainerMountKind_CONTAINER_MOUNT_KIND_UMOUNT, Target: target}
	}
	type items = []*apiv1.ContainerMount
	for _, c := range []struct {
		items items
		want  string
	}{
		{items{bind("/a/", "ro", "noexec", "bind", "x-create=dir", "rslave")}, "bind /a rbind,rro,rnoexec,rslave"},
		{items{bind("/a"), bind("/b", "nouser"), bind("/a", "x-detach")}, "bind /b rbind"},
		{items{bind("/a", "ro", "rw")}, "bind /a rbind"},
		{items{bind("/a"), bind("/a/b"), bind("/ab"), umount("/a")}, "bind /ab rbind"},
		{items{bind("/a"), umount("/a/sub"), umount("/a/absent")}, "bind /a rbind; tmpfs /a/sub nosuid,nodev,mode=755"},
		{items{bind("/a/..")}, "/ cannot be replaced or removed in a container; choose another target"},
	} {
		var list mountList
		var got []string
		for _, item := range c.items {
			if err := list.add(item); err != nil {
				got = append(got, err.Error())
			}
		}
		for _, m := range list {
			got = append(got, m.Type+" "+m.Destination+" "+strings.Join(m.Options, ","))
		}
		if strings.Join(got, "; ") != c.want {
			t.Errorf("%v gives %q, want %q", c.items, got, c.want)
		}
	}
}
