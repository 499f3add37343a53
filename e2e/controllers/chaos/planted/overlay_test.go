package planted

import (
	"encoding/json"
	"fmt"
	"go/parser"
	"go/token"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"
)

const (
	module = "github.com/muster-hpc/muster"
	// selector is the variable that the overlay adds to each changed package. The linker sets it to the name of one bug.
	selector = "plantedBugName"
)

// replacement changes a text that occurs exactly once in a file. The path is from the repository's root. In the new text, OLD stands
// for the old one. While its bug is switched off, the code must behave as before.
type replacement struct{ file, old, new string }

// changedFiles has the texts of an overlay by path.
type changedFiles map[string]string

// apply makes a replacement. origin says where it is listed.
func (files changedFiles) apply(t *testing.T, r replacement, origin string) {
	t.Helper()
	if _, isRead := files[r.file]; !isRead {
		text, err := os.ReadFile(filepath.Join(root, r.file))
		must(t, err)
		files[r.file] = string(text)
	}
	if count := strings.Count(files[r.file], r.old); count != 1 {
		t.Fatalf("%s has %q %d times, not once: update %s", r.file, r.old, count, origin)
	}
	files[r.file] = strings.Replace(files[r.file], r.old, strings.ReplaceAll(r.new, "OLD", r.old), 1)
}

// plantAll plants all bugs of the chaos runs, so that Muster is compiled once, and only linked for each bug.
func plantAll(t *testing.T) changedFiles {
	t.Helper()
	files := changedFiles{}
	for _, b := range bugs {
		condition := fmt.Sprintf("(%s == %q)", selector, b.name)
		for _, r := range b.replacements {
			r.new = strings.ReplaceAll(r.new, "BUG", condition)
			files.apply(t, r, "the bug "+b.name+" in bugs_test.go")
			dir := path.Dir(r.file)
			files[path.Join(dir, "planted_selector.go")] = fmt.Sprintf("package %s\n\nvar %s string\n", path.Base(dir), selector)
		}
	}
	return files
}

// plantSwitches plants all bugs that the Faults types switch on.
func plantSwitches(t *testing.T) changedFiles {
	t.Helper()
	files := changedFiles{}
	for _, r := range switches {
		files.apply(t, r, "switches_test.go")
	}
	return files
}

// writeOverlay returns the file for `go build -overlay`.
func writeOverlay(t *testing.T, files changedFiles) string {
	t.Helper()
	dir := t.TempDir()
	overlay := struct{ Replace map[string]string }{map[string]string{}}
	for file, text := range files {
		changed := filepath.Join(dir, strings.ReplaceAll(file, "/", "_"))
		must(t, os.WriteFile(changed, []byte(text), 0o644))
		overlay.Replace[file] = changed
	}
	encoded, err := json.Marshal(overlay)
	must(t, err)
	overlayFile := filepath.Join(dir, "overlay.json")
	must(t, os.WriteFile(overlayFile, encoded, 0o644))
	return overlayFile
}

// build returns a copy of bin/ whose programs have this bug, and no other.
func (b bug) build(t *testing.T, overlayFile string) string {
	t.Helper()
	bin := t.TempDir()
	linkerFlags := "-s -w"
	for _, r := range b.replacements {
		linkerFlags += fmt.Sprintf(" -X %s/%s.%s=%s", module, path.Dir(r.file), selector, b.name)
	}
	build := []string{"go", "build", "-trimpath", "-overlay", overlayFile, "-ldflags", linkerFlags, "-o", bin + "/", "./cmd/muster-controller"}
	if b.isInAgent {
		build = append(build, "./cmd/muster-agent")
	}
	for _, command := range [][]string{{"cp", "-a", "bin/.", bin}, build} {
		if output, err := run([]string{"CGO_ENABLED=0"}, command...); err != nil {
			t.Fatalf("%s: %v\n%s", strings.Join(command, " "), err, output)
		}
	}
	return bin
}

func TestEveryReplacementAppliesAndParses(t *testing.T) {
	tables := map[string]changedFiles{"bugs_test.go": plantAll(t), "switches_test.go": plantSwitches(t), "safety_test.go": plantSafetyBugs(t)}
	for table, files := range tables {
		for file, text := range files {
			if _, err := parser.ParseFile(token.NewFileSet(), file, text, 0); err != nil {
				t.Errorf("%v: update its bugs in %s", err, table)
			}
		}
	}
}
