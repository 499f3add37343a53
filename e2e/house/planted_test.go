package house

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The fields of the Faults types stay exported, but only the overlay of e2e/chaos/planted may give them an effect.
func TestProductCodeReadsNoPlantedBugSwitch(t *testing.T) {
	listed, err := os.ReadFile(apiFile)
	if err != nil {
		t.Fatal(err)
	}
	var switches []string
	for _, fields := range regexp.MustCompile(`(?m)^\tFaults (.+)$`).FindAllStringSubmatch(string(listed), -1) {
		switches = append(switches, strings.Fields(fields[1])...)
	}
	if len(switches) == 0 {
		t.Fatalf("%s lists no Faults type", apiFile)
	}
	reading := regexp.MustCompile(`\.(` + strings.Join(switches, "|") + `)\b`)
	for path, p := range packages(t) {
		for _, name := range p.GoFiles {
			text, err := os.ReadFile(filepath.Join(p.Dir, name))
			if err != nil {
				t.Fatal(err)
			}
			if found := reading.Find(text); found != nil {
				t.Errorf("%s/%s reads Faults%s; plant bugs with `go test -overlay`", path, name, found)
			}
		}
	}
}
