package subprocess

import (
	"context"
	"os"
	"os/exec"
	"testing"
)

// scriptVariable makes the test program a caller that runs the script in that variable.
const scriptVariable = "MUSTER_TEST_GUARDED_SCRIPT"

func TestMain(m *testing.M) {
	script := os.Getenv(scriptVariable)
	if script == "" {
		os.Exit(m.Run())
	}
	cmd := Command(context.Background(), "/bin/sh", "-c", script)
	cmd.Stdout = os.Stdout
	if RunForStatus(cmd) != nil {
		os.Exit(1)
	}
}

// runCaller returns what a script and its children print, when the last of them has ended.
func runCaller(t *testing.T, script string) string {
	caller := exec.CommandContext(t.Context(), os.Args[0])
	caller.Env = []string{scriptVariable + "=" + script}
	output, _ := caller.CombinedOutput() // The script may kill it.
	return string(output)
}

func TestAProgramAndItsChildrenDieWithAKilledCaller(t *testing.T) {
	t.Parallel()
	got := runCaller(t, "(sleep 20; echo child) & echo started; sleep 1; kill -KILL $PPID; sleep 20; echo program")
	if got != "started\n" {
		t.Errorf("the program printed %q", got)
	}
}

func TestWhatAFinishedProgramHasLeftOutlivesTheCaller(t *testing.T) {
	t.Parallel()
	if got := runCaller(t, "(sleep 1; echo delivered) &"); got != "delivered\n" {
		t.Errorf("the child printed %q", got)
	}
}
