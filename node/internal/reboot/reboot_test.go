package reboot

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/ops/host/wake/waketest"
)

func newRunner(dir, script string) *Runner {
	return New(Config{Program: []string{"/bin/sh", "-c", script, "sh", dir}, Dir: dir, Node: "n1", BootID: "b", Log: slog.New(slog.DiscardHandler)})
}

func TestTheProgramRunsOncePerOrder(t *testing.T) {
	dir := t.TempDir()
	runs := func() string {
		content, _ := os.ReadFile(filepath.Join(dir, "runs"))
		return string(content)
	}
	first := newRunner(dir, `echo "$SLURM_NODE_NAME" >> "$1/runs"`)
	first.Run(2)
	first.Run(2)
	waketest.Eventually(t, "the first run", func() bool { return runs() != "" })

	// A restarted agent. Its program does not exist, so a second start would fail at once.
	restarted := New(Config{Program: []string{filepath.Join(dir, "absent")}, Dir: dir, BootID: "b", Log: slog.New(slog.DiscardHandler)})
	if failure := restarted.Run(2); failure != "" {
		t.Errorf("the same order was run again: %s", failure)
	}
	if failure := restarted.Run(3); !strings.Contains(failure, "absent") {
		t.Errorf("a new order: %q", failure)
	}
	if runs() != "n1\n" {
		t.Errorf("runs: %q", runs())
	}
}

func TestAFailureIsOnePrintableLine(t *testing.T) {
	r := newRunner(t.TempDir(), `seq 1000; printf 'no\033[0m\377 BMC\n' >&2; exit 3`)
	waketest.Eventually(t, "the failure", func() bool { return r.Run(2) != "" })
	if failure := r.Run(2); !strings.HasPrefix(failure, "sh exited with code 3: ") || !strings.HasSuffix(failure, "1000 no [0m BMC") {
		t.Errorf("got %q", failure)
	}
}
