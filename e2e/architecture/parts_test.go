package architecture

import (
	"slices"
	"strings"
	"testing"
)

// machineParts are the packages of fsm/parts, in the order of fsm/README.md.
var machineParts = strings.Fields("store devices notices depend submit outcome blame attempts failures services progress nodes power " +
	"launch updates reports restore")

func TestPartsOfTheStateMachineImportOneWay(t *testing.T) {
	for path, p := range packages(t) {
		if !strings.HasPrefix(path, "fsm/") {
			continue
		}
		var allowed []string // Packages of rules import no part.
		if name, isPart := strings.CutPrefix(path, "fsm/parts/"); isPart {
			place := slices.Index(machineParts, name)
			if place < 0 {
				t.Fatalf("%s has no place in machineParts; add it there and in fsm/README.md", path)
			}
			allowed = machineParts[:place]
		}
		for _, imp := range p.Imports {
			if name, isPart := strings.CutPrefix(imp, module+"fsm/parts/"); isPart && !slices.Contains(allowed, name) {
				t.Errorf("%s imports the part %s; declare an interface for that call, and wire it in fsm/parts.go", path, name)
			}
		}
	}
}
