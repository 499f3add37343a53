package stage_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/muster-hpc/muster/node/run/supervise/stage"
)

func TestASlowStageExecutesItsTaskAfterTheSupervisorHasStoppedWaiting(t *testing.T) {
	plan := &stage.Plan{Parent: os.Getpid(), Dir: "/", Program: "/bin/sh", Args: []string{"sh", "-c", "echo ran"}}
	path := filepath.Join(t.TempDir(), "plan")
	if err := os.WriteFile(path, plan.Encode(), 0o600); err != nil {
		t.Fatal(err)
	}
	planFile, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer planFile.Close()
	supervisorEnd, status, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer status.Close()
	supervisorEnd.Close()

	process := &exec.Cmd{Path: "/proc/self/exe", Args: []string{stage.Name}, ExtraFiles: []*os.File{planFile, status}}
	if output, err := process.CombinedOutput(); err != nil || string(output) != "ran\n" {
		t.Errorf("the task ended with %v: %q", err, output)
	}
}
