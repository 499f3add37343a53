package architecture

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/controllers/upgrade/release"
)

// A release that was compared with itself would pass whatever it breaks. One that was compared with an older release
// could break what the previous one has added.
func TestTheLintComparesTheAPIWithThePreviousRelease(t *testing.T) {
	makefile, err := os.ReadFile(filepath.Join(root(t), "Makefile"))
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir("../controllers/upgrade")
	previous := release.Previous(t)
	if line := "RELEASE := " + previous.Commit + "\n"; !strings.Contains(string(makefile), line) {
		t.Errorf("the release before this version is %s, so the Makefile needs the line %s", previous.Name, line)
	}
}
