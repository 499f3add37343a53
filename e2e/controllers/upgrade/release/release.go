package release

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
	"github.com/muster-hpc/muster/ops/version"
)

// suiteDir has the list.
const suiteDir = "../../controllers/upgrade"

// Release is a line of the list.
type Release struct {
	Name, Commit string
	// Level is the highest feature level that the release knows.
	Level uint32
}

// List returns the releases before this tree's version, oldest first.
func List(t testing.TB) []Release {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(suiteDir, "releases"))
	fatal.On(t, err)
	return parseEarlier(t, string(text), version.Version)
}

// parseEarlier reads the list up to a version's own line, if it has one. An upgrade from there would replace nothing.
func parseEarlier(t testing.TB, list, current string) []Release {
	t.Helper()
	var all []Release
	for line := range strings.Lines(list) {
		if line, _, _ = strings.Cut(line, "#"); strings.TrimSpace(line) == "" {
			continue
		}
		var r Release
		if _, err := fmt.Sscanln(line, &r.Name, &r.Commit, &r.Level); err != nil {
			t.Fatalf("releases: %q is not NAME COMMIT LEVEL: %v", line, err)
		}
		if r.Name == strings.TrimSuffix(current, "-dev") {
			break
		}
		all = append(all, r)
	}
	return all
}

// Previous returns the newest release before this tree's version. The two may have the same feature level.
func Previous(t testing.TB) Release {
	t.Helper()
	older := List(t)
	return older[len(older)-1]
}

// Build builds the programs of a release and returns their directory. A checkout without the commit (a shallow clone) is a skip,
// because nothing can be said about it; a commit that does not build is a failure.
func (r Release) Build(t testing.TB) string {
	t.Helper()
	cache, err := os.UserCacheDir()
	fatal.On(t, err)
	cache = filepath.Join(cache, "muster", "releases")
	bin := filepath.Join(cache, r.Commit)
	if _, err := os.Stat(filepath.Join(bin, "muster-slurm")); err == nil {
		return bin
	}
	if err := exec.Command("git", "cat-file", "-e", r.Commit+"^{commit}").Run(); err != nil {
		t.Skipf("this checkout does not have commit %s of release %s: fetch the whole history to test upgrades from it", r.Commit, r.Name)
	}
	fatal.On(t, os.MkdirAll(cache, 0o755))
	source, err := os.MkdirTemp(cache, "source-")
	fatal.On(t, err)
	defer os.RemoveAll(source)
	archive := exec.Command("git", "archive", "--format=tar", r.Commit)
	archive.Dir = "../../.."
	var tar, stderr bytes.Buffer
	archive.Stdout, archive.Stderr = &tar, &stderr
	if err := archive.Run(); err != nil {
		t.Fatalf("git archive: %v: %s", err, stderr.String())
	}
	unpack := exec.Command("tar", "-x", "-C", source)
	unpack.Stdin = &tar
	if out, err := unpack.CombinedOutput(); err != nil {
		t.Fatalf("tar: %v: %s", err, out)
	}
	build := exec.Command("make", "build", "VERSION="+r.Name)
	build.Dir = source
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("release %s does not build any more: %v\n%s", r.Name, err, out)
	}
	// Another test may have built the release meanwhile.
	if err := os.Rename(filepath.Join(source, "bin"), bin); !errors.Is(err, fs.ErrExist) {
		fatal.On(t, err)
	}
	return bin
}
