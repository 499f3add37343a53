package gpuwatch

import (
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/internal/confine"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/run/cgroup"
)

func TestTheCgroupDecidesWhetherAProcessOnAGPUIsAStray(t *testing.T) {
	const cookie = run.CookieVariable + "=live"
	for name, c := range map[string]struct {
		command, variable, cgroup string
		lacksCgroups, isStray     bool
	}{
		"a login session":           {cgroup: "job_7.1/step_4294967280"},
		"a task without its cookie": {cgroup: "job_7.1/step_0/task_0"},
		"left by an earlier job":    {cgroup: "job_6.1/step_0", isStray: true},
		"a cookie outside the job":  {variable: cookie, isStray: true},
		"a cookie without cgroups":  {variable: cookie, lacksCgroups: true},
		"neither":                   {lacksCgroups: true, isStray: true},
		"a health check":            {variable: "MUSTER_CHECK=nccl"},
		"DCGM's diagnostic":         {command: "nvvs"},
	} {
		t.Run(name, func(t *testing.T) {
			pid, root := startProcess(t, c.variable), t.TempDir()
			dir := filepath.Join(root, c.cgroup)
			if err := os.MkdirAll(dir, 0o755); err != nil {
				t.Fatal(err)
			}
			for parent := dir; parent != root; parent = filepath.Dir(parent) {
				os.WriteFile(filepath.Join(parent, "cgroup.procs"), nil, 0o644)
			}
			os.WriteFile(filepath.Join(dir, "cgroup.procs"), []byte(strconv.Itoa(pid)+"\n"), 0o644)
			groups, err := cgroup.New(cgroup.V2, map[string]string{cgroup.Unified: root})
			if err != nil {
				t.Fatal(err)
			}
			if c.lacksCgroups {
				groups = nil
			}
			w := New(Config{
				Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler),
				Monitor:     &fakeGPUs{inventory: twoGPUs(), processes: []*nodev1.GpuProcess{{Uuid: "GPU-b", Pid: uint32(pid), Command: c.command}}},
				LiveCookies: func() []string { return []string{"live"} },
				JobPIDs:     JobPIDs(groups, func() []confine.Attempt { return []confine.Attempt{{Job: 7, Number: 1}} }),
			})
			w.scanProcesses(t.Context())
			if isStray := len(w.strays) > 0; isStray != c.isStray {
				t.Errorf("findings: %+v", w.strays)
			}
		})
	}
}

func TestAnUnknownProcessOnAGPUIsAStrayOnlyWhileNoJobRuns(t *testing.T) {
	const beyondAllIDs = 1 << 23
	for _, cookies := range [][]string{nil, {"live"}} {
		w := New(Config{
			Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler), LiveCookies: func() []string { return cookies },
			Monitor: &fakeGPUs{inventory: twoGPUs(), processes: []*nodev1.GpuProcess{{Uuid: "GPU-b", Pid: beyondAllIDs}}},
		})
		if w.scanProcesses(t.Context()); len(w.strays) != 1-len(cookies) {
			t.Errorf("beside %d steps: %+v", len(cookies), w.strays)
		}
	}
}

// startProcess returns once the process has its environment, which /proc shows only some time after the exec.
func startProcess(t *testing.T, variable string) (pid int) {
	process := exec.CommandContext(t.Context(), "sh", "-c", "echo; read never")
	process.Env = []string{variable}
	process.StdinPipe()
	out, _ := process.StdoutPipe()
	if err := process.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { process.Wait() })
	out.Read(make([]byte, 1))
	return process.Process.Pid
}
