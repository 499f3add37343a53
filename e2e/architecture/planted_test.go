package architecture

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	faultsType = regexp.MustCompile(`\ntype Faults struct ?\{[^}]*`)
	fieldName  = regexp.MustCompile(`(\w+)(,| +bool)`)
)

// Only the overlay of e2e/controllers/chaos/planted may give the fields of the Faults types an effect.
func TestProductCodeReadsNoPlantedBugSwitch(t *testing.T) {
	sources := map[string]string{}
	var switches []string
	for path, p := range packages(t) {
		for _, name := range p.GoFiles {
			text, err := os.ReadFile(filepath.Join(p.Dir, name))
			if err != nil {
				t.Fatal(err)
			}
			sources[path+"/"+name] = string(text)
			for _, field := range fieldName.FindAllSubmatch(faultsType.Find(text), -1) {
				switches = append(switches, string(field[1]))
			}
		}
	}
	if len(switches) == 0 {
		t.Fatal("no package has a Faults type")
	}
	reading := regexp.MustCompile(`\.(` + strings.Join(switches, "|") + `)\b`)
	for path, text := range sources {
		if found := reading.FindString(text); found != "" {
			t.Errorf("%s reads Faults%s; plant bugs with `go test -overlay`", path, found)
		}
	}
}
