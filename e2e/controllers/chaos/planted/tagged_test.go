//go:build integration

package planted

import (
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	testDeclaration = regexp.MustCompile(`(?m)^func (Test\w+)\(`)
	switchRead      = regexp.MustCompile(`[Ff]aults\.(\w+)`)
)

// findTagged returns the packages that have files with the build tag "planted", and the joined text of those files.
func findTagged(t *testing.T) (packages []string, source string) {
	t.Helper()
	files, err := run(nil, "grep", "-rlx", "--include=*_test.go", "//go:build planted", ".")
	must(t, err)
	for file := range strings.FieldsSeq(files) {
		text, err := os.ReadFile(filepath.Join(root, file))
		must(t, err)
		packages, source = append(packages, "./"+path.Dir(file)), source+string(text)
	}
	return packages, source
}

func TestTaggedTestsUseEverySwitch(t *testing.T) {
	_, source := findTagged(t)
	for _, r := range switches {
		if name := switchRead.FindStringSubmatch(r.new); name != nil && !strings.Contains(source, name[1]+": true") {
			t.Errorf("no test with the build tag planted sets %s", name[1])
		}
	}
}

func TestTaggedTestsCatchTheirBugs(t *testing.T) {
	packages, source := findTagged(t)
	var names []string
	for _, match := range testDeclaration.FindAllStringSubmatch(source, -1) {
		names = append(names, match[1])
	}
	output, err := run(nil, slices.Concat([]string{
		"go", "test", "-tags=planted", "-overlay", writeOverlay(t, plantSwitches(t)), "-vet=off", "-count=1", "-timeout=30m", "-v",
		"-run", "^(" + strings.Join(names, "|") + ")$",
	}, packages)...)
	if err != nil || strings.Contains(output, "--- SKIP") {
		t.Fatalf("a test failed or was skipped (%v):\n%s", err, output)
	}
	for _, name := range names {
		// Packages may use the same name.
		if passed := strings.Count(output, "--- PASS: "+name+" ("); passed < strings.Count(source, "func "+name+"(") {
			t.Errorf("%s did not run", name)
		}
	}
	t.Logf("%d tests passed in %s", len(names), strings.Join(packages, " "))
}
