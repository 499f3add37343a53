package enroot

import (
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestOptionsWinOverVariablesAndVariablesOverTheSitesFiles(t *testing.T) {
	const allOn = "ENROOT_ROOTFS_WRITABLE yes\nENROOT_MOUNT_HOME=y\n\tENROOT_REMAP_ROOT  \"true\"\n"
	on, off := new(true), new(false)
	for name, c := range map[string]struct {
		file, dropIn, agentsRemap string
		jobEnv                    []string
		options, want             *apiv1.Container
	}{
		"nothing is set":  {want: &apiv1.Container{}},
		"the site's file": {file: allOn, want: &apiv1.Container{Writable: on, MountHome: on, RemapRoot: on}},
		"comments and expressions": {
			file: "#ENROOT_ROOTFS_WRITABLE yes\nENROOT_MOUNT_HOME no # yes\nENROOT_MOUNT_HOME yes\nENROOT_REMAP_ROOT $(echo no)\n",
			want: &apiv1.Container{MountHome: off},
		},
		"a drop-in and the agent's variable": {
			file: allOn, dropIn: "ENROOT_MOUNT_HOME False", agentsRemap: "n",
			want: &apiv1.Container{Writable: on, MountHome: off, RemapRoot: off},
		},
		"the job's variables": {
			file: allOn, agentsRemap: "n", jobEnv: []string{"ENROOT_REMAP_ROOT=1", "ENROOT_MOUNT_HOME=", "ENROOT_ROOTFS_WRITABLE=no"},
			want: &apiv1.Container{Writable: off, MountHome: on, RemapRoot: on},
		},
		"options": {
			file: allOn, jobEnv: []string{"ENROOT_REMAP_ROOT=y"}, options: &apiv1.Container{Writable: off, RemapRoot: off},
			want: &apiv1.Container{Writable: off, MountHome: on, RemapRoot: off},
		},
	} {
		dir := t.TempDir()
		if err := os.Mkdir(filepath.Join(dir, "enroot.conf.d"), 0o755); err != nil {
			t.Fatal(err)
		}
		for path, text := range map[string]string{"enroot.conf": c.file, "enroot.conf.d/site.conf": c.dropIn} {
			if err := os.WriteFile(filepath.Join(dir, path), []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		t.Setenv("ENROOT_SYSCONF_PATH", dir)
		t.Setenv("ENROOT_REMAP_ROOT", c.agentsRemap)
		if c.options == nil {
			c.options = &apiv1.Container{}
		}
		before := proto.CloneOf(c.options)
		got, err := WithDefaults(c.options, c.jobEnv)
		if err != nil || !proto.Equal(got, c.want) || !proto.Equal(c.options, before) {
			t.Errorf("%s: got %v (%v), want %v; the argument is now %v", name, got, err, c.want, c.options)
		}
	}
}
