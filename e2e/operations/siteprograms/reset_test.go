package siteprograms

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestAResetStopsTheMonitorsAndRestartsOnlyThose(t *testing.T) {
	dir := t.TempDir()
	const all = "dcgm-exporter nvidia-dcgm nvidia-fabricmanager own-monitor"
	for unit := range strings.FieldsSeq(all) {
		write(t, dir, "active/"+unit, "")
	}
	write(t, dir, "systemctl", "#!/bin/sh\ncase $1 in is-active) test -e $3;; stop) rm -f $2;; start) touch $2;; esac")
	for _, c := range []struct {
		name, reset, active string
		succeeds            bool
	}{
		{"a reset", `test "$1 $(ls)" = "--gpu-reset nvidia-fabricmanager"`, all, true},
		{"a refused reset", "exit 255", all, false},
		{"a killed run", "kill -KILL 0", "nvidia-fabricmanager", false},
		{"the run after it", "true", all, true},
	} {
		write(t, dir, "nvidia-smi", "#!/bin/sh\n"+c.reset)
		reset := exec.Command(shipped(t, "reset-gpus"), "own-monitor")
		reset.Dir, reset.SysProcAttr = filepath.Join(dir, "active"), &syscall.SysProcAttr{Setpgid: true}
		reset.Env = []string{"PATH=" + dir + ":" + os.Getenv("PATH"), "MUSTER_RESET_STATE=" + filepath.Join(dir, "stopped")}
		output, err := reset.CombinedOutput()
		active, _ := fs.Glob(os.DirFS(reset.Dir), "*")
		if (err == nil) != c.succeeds || strings.Join(active, " ") != c.active {
			t.Errorf("%s ended with %v and left %v active: %s", c.name, err, active, output)
		}
	}
}
