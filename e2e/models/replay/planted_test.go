//go:build integration

package replay

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// plantedBugs each disable a rule of the diagnosis. stop is the cause for which the test must then need a person.
var plantedBugs = []struct {
	name, file, after, test string
	stop                    fault
}{
	{"no-retry", "actions.go", "func (q *inquiry) hasStalledTriesLeft() bool {", "Llama3", ""},
	{"suspects-stay", "suspects.go", "func (q *inquiry) hasSuspect() bool {\n", "Llama3", unfoundHang},
	{"no-thorough-checks", "evidence.go", "func CallsForThoroughChecks(v *state.View, a *apiv1.Attempt) bool {\n", "Llama3", corruption},
	{"no-pair-search", "search.go", "func (q *inquiry) hasFailedPairs() bool {\n", "HiddenCulprit", unfoundHang},
}

func TestBugsInTheDiagnosisFailTheReplay(t *testing.T) {
	dir := t.TempDir()
	source, err := filepath.Abs("../../../fsm/internal/diagnosis")
	fatal.On(t, err)
	texts := map[string]string{"planted.go": "package diagnosis\n\nimport \"os\"\n\nvar planted = os.Getenv(\"PLANTED_BUG\")\n"}
	for _, bug := range plantedBugs {
		if texts[bug.file] == "" {
			text, err := os.ReadFile(filepath.Join(source, bug.file))
			fatal.On(t, err)
			texts[bug.file] = string(text)
		}
		if !strings.Contains(texts[bug.file], bug.after) {
			t.Fatalf("%s no longer has %q", bug.file, bug.after)
		}
		texts[bug.file] = strings.Replace(texts[bug.file], bug.after, fmt.Sprintf("%sif planted == %q { return false }\n", bug.after, bug.name), 1)
	}
	overlay := struct{ Replace map[string]string }{map[string]string{}}
	for name, text := range texts {
		overlay.Replace[filepath.Join(source, name)] = filepath.Join(dir, name)
		fatal.On(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	encoded, err := json.Marshal(overlay)
	fatal.On(t, err)
	fatal.On(t, os.WriteFile(filepath.Join(dir, "overlay.json"), encoded, 0o644))
	program := filepath.Join(dir, "replay.test")
	if output, err := exec.Command("go", "test", "-c", "-vet=off", "-overlay", filepath.Join(dir, "overlay.json"), "-o", program).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	for _, bug := range plantedBugs {
		replay := exec.Command(program, "-test.run", bug.test, "-strict", "-shared=false", "-nodes", "32", "-spares", "4", "-free", "64", "-rack", "8")
		replay.Env = append(os.Environ(), "PLANTED_BUG="+bug.name)
		if output, err := replay.CombinedOutput(); err == nil || !strings.Contains(string(output), "stops because of "+string(bug.stop)) {
			t.Errorf("with the bug %s the replay says (%v):\n%s", bug.name, err, output)
		}
	}
}
