package cluster

import (
	"cmp"
	"os"
	"path/filepath"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// Python returns the interpreter of a conda environment of .ci/frameworks. Without the environment the test is skipped; in CI it
// fails if the environment is required.
func Python(t testing.TB, environment string, required bool) string {
	t.Helper()
	root := cmp.Or(os.Getenv("MUSTER_FRAMEWORKS"), "/opt/muster-frameworks")
	python := filepath.Join(root, environment, "bin", "python")
	if _, err := os.Stat(python); err != nil {
		const missing = "%s is not installed (%v): run .ci/install-frameworks, which needs micromamba; MUSTER_FRAMEWORKS sets the directory"
		if required && os.Getenv("CI") == "true" {
			t.Fatalf(missing, environment, err)
		}
		t.Skipf(missing, environment, err)
	}
	return python
}

// Files returns the absolute paths that match a pattern. It looks at each, so that go test runs the test again when one changes.
func Files(t testing.TB, pattern string) []string {
	t.Helper()
	pattern, err := filepath.Abs(pattern)
	fatal.On(t, err)
	paths, err := filepath.Glob(pattern)
	if err != nil || len(paths) == 0 {
		t.Fatalf("nothing matches %s: %v", pattern, err)
	}
	for _, path := range paths {
		_, err := os.Stat(path)
		fatal.On(t, err)
	}
	return paths
}
