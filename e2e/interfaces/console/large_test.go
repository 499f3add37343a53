//go:build integration

package console

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

func TestScreenshotsOfEveryPageWith2000Nodes(t *testing.T) {
	dir := os.Getenv("MUSTER_SCREENSHOTS")
	if dir == "" {
		t.Skip("set MUSTER_SCREENSHOTS to a directory")
	}
	// The exit code also says whether the targets of speed were met, which is not this test's business.
	output, err := exec.CommandContext(t.Context(), filepath.Join(cluster.Bin(t), "muster"), "bench", "console",
		"--agents", "2000", "--pending", "5000", "--repeat", "1", "--seconds", "1", "--screenshots", dir).CombinedOutput()
	t.Logf("%v\n%s", err, output)
	if _, err := os.Stat(filepath.Join(dir, "usage-2000-nodes.png")); err != nil {
		t.Fatalf("the last page has no screenshot: %v", err)
	}
}
