//go:build integration

package packages

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/manualpage"
)

func repository(t *testing.T) string {
	t.Helper()
	dir, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// procedure returns the commands under a heading of the manual's page.
func procedure(t *testing.T, heading string) string {
	t.Helper()
	return manualpage.Block(t, "install.md", heading)
}

func needPrograms(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		if _, err := exec.LookPath(name); err != nil {
			t.Skipf("needs %s", name)
		}
	}
}

// tryShell runs a script on this machine, with variables added to the test's environment.
func tryShell(dir, script string, variables ...string) (string, error) {
	cmd := exec.Command("bash", "-euo", "pipefail", "-c", script)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "MAKEFLAGS=") // not those of the make that runs the tests
	cmd.Env = append(cmd.Env, variables...)
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func shell(t *testing.T, dir, script string, variables ...string) string {
	t.Helper()
	out, err := tryShell(dir, script, variables...)
	if err != nil {
		t.Fatalf("%s\n%v:\n%s", script, err, out)
	}
	return out
}

// buildPackages builds for this machine's architecture, unless the variables say otherwise.
func buildPackages(t *testing.T, dist string, variables ...string) {
	t.Helper()
	needPrograms(t, "make", "gcc")
	defaults := []string{"DIST=" + dist, "ARCHS=" + runtime.GOARCH}
	shell(t, repository(t), procedure(t, "Build the packages"), append(defaults, variables...)...)
}

func wantContains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Fatalf("%q is missing from:\n%s", part, text)
		}
	}
}
