package rootfs

import (
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"github.com/muster-hpc/muster/node/image/imagespec"
)

func TestEnrootFilesGiveTheConfiguration(t *testing.T) {
	root := t.TempDir()
	check(t, ApplyLayer(root, makeLayer(t,
		"etc/environment=# comment\n  PATH=\"/opt/bin:/bin\"\nnot a variable\nEMPTY=\nOPTS=a=b c\n",
		"etc/rc=mkdir -p \"/workspace\" 2> /dev/null\ncd \"/workspace\" && unset OLDPWD || exit 1\nexec \"$@\"\n",
		"etc/fstab=UUID=1 / ext4 defaults 0 1\n${ENROOT_ROOTFS}/v /v none x-create=dir,bind,rw\n# /a /b\n"+
			"/my\\040data /data none rbind,ro,nofail 0 0\n${HOME} /home\ntmpfs /scratch tmpfs rw\n",
	), unlimited))
	got, err := ReadConfig(root)
	check(t, err)
	want := imagespec.Config{
		Env: []string{"PATH=/opt/bin:/bin", "EMPTY=", "OPTS=a=b c"}, Entrypoint: []string{"/bin/sh", "/etc/rc"}, WorkingDir: "/workspace", HasVariables: true,
		Mounts: []imagespec.Mount{
			{Source: "/my data", Target: "/data", ReadOnly: true, Optional: true},
			{Source: "${HOME}", Target: "/home"},
			{Source: "tmpfs", Target: "/scratch", Tmpfs: true},
		},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

func TestConfigurationIsNeverReadFromOutsideTheRoot(t *testing.T) {
	root, outside := t.TempDir(), filepath.Join(t.TempDir(), "environment")
	check(t, os.WriteFile(outside, []byte("TOKEN=secret\n"), 0o600))
	check(t, ApplyLayer(root, makeLayer(t, "etc/environment->"+outside, "etc/rc/"), unlimited))
	if got, err := ReadConfig(root); err != nil || got.Env != nil || got.Entrypoint != nil {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestWrittenConfigurationReadsBackAndRuns(t *testing.T) {
	root, workingDir := t.TempDir(), filepath.Join(t.TempDir(), `a "$b"`)
	check(t, os.Mkdir(workingDir, 0o755))
	config := imagespec.Config{
		Env: []string{"A=1 2", `B="quoted"`}, WorkingDir: workingDir,
		Entrypoint: []string{"/bin/sh", "-c", `echo "$PWD|$0"`}, Cmd: []string{"it's `default`"},
	}
	check(t, WriteConfig(root, config, unlimited))
	got, err := ReadConfig(root)
	check(t, err)
	if !slices.Equal(got.Env, config.Env) || got.WorkingDir != workingDir {
		t.Errorf("read back %+v", got)
	}
	output, err := exec.Command("/bin/sh", filepath.Join(root, entrypointFile)).CombinedOutput()
	if want := workingDir + "|it's `default`\n"; err != nil || string(output) != want {
		t.Errorf("the entrypoint printed %q, %v; want %q", output, err, want)
	}
}
