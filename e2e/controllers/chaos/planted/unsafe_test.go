//go:build integration

package planted

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestUnsafeDefaultsFailTheirTests(t *testing.T) {
	overlay, programs := writeOverlay(t, plantSafetyBugs(t)), t.TempDir()
	for name, b := range safetyBugs {
		program := filepath.Join(programs, strings.ReplaceAll(b.pkg, "/", "_"))
		if output, err := run(nil, "go", "test", "-c", "-vet=off", "-overlay", overlay, "-o", program, "./"+b.pkg); err != nil {
			t.Fatalf("%v\n%s", err, output)
		}
		command := []string{"env", "-C", b.pkg, program, "-test.v", "-test.run", "^" + b.test + "$"}
		if output, _ := run(nil, command...); !strings.Contains(output, "--- PASS: "+b.test+" (") {
			t.Errorf("%s does not pass without a bug:\n%s", b.test, output)
		}
		if output, _ := run([]string{"PLANTED=" + name}, command...); !strings.Contains(output, "--- FAIL: "+b.test+" (") {
			t.Errorf("%s does not fail with the bug %q:\n%s", b.test, name, output)
		}
	}
}
