package planted

import (
	"cmp"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/check"
	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
)

// root is the repository's root.
const root = "../../../.."

// keptLogs finds the directory that a failed chaos run leaves behind.
var keptLogs = regexp.MustCompile(`(?m)logs are kept in (/.*/muster-hosts-\d+)$`)

// failedChecks finds the properties that a run did not pass.
var failedChecks = regexp.MustCompile(`(VIOLATED|UNCHECKED) [a-z-]+`)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// run runs a command at the repository's root, with further variables.
func run(variables []string, args ...string) (string, error) {
	command := exec.Command(args[0], args[1:]...)
	command.Dir, command.Env = root, append(os.Environ(), variables...)
	output, err := command.CombinedOutput()
	return string(output), err
}

func TestEveryPropertyHasABug(t *testing.T) {
	for _, result := range check.All(history.Record{}) {
		if !slices.ContainsFunc(bugs, func(b bug) bool { return b.property == result.Property }) {
			t.Errorf("no planted bug violates %s", result.Property)
		}
	}
}

// selectBugs returns the bugs that $CHAOS_BUGS names.
func selectBugs(t *testing.T) []bug {
	switch os.Getenv("CHAOS_BUGS") {
	case "":
		t.Skip("rebuilds Muster for each bug: run `make chaos-planted`")
	case "all":
		return bugs
	}
	var selected []bug
	for name := range strings.SplitSeq(os.Getenv("CHAOS_BUGS"), ",") {
		i := slices.IndexFunc(bugs, func(b bug) bool { return b.name == name })
		if i < 0 {
			t.Fatalf("BUGS has the unknown bug %q; see e2e/controllers/chaos/planted/bugs_test.go", name)
		}
		selected = append(selected, bugs[i])
	}
	return selected
}

func TestChaosCatchesEveryPlantedBug(t *testing.T) {
	selected := selectBugs(t)
	overlayFile := writeOverlay(t, plantAll(t))
	seed := cmp.Or(os.Getenv("CHAOS_SEED"), "1")
	for _, b := range selected {
		t.Run(b.name, func(t *testing.T) {
			variables := []string{
				"CHAOS_BIN=" + b.build(t, overlayFile), "CHAOS_RELEASE_BIN=",
				"CHAOS_SEED=" + seed, "CHAOS_DURATION=" + b.duration, "CHAOS_FAULTS=" + b.faults,
			}
			output, err := run(variables, "go", "test", "-count=1", "-timeout=0", "-v", "-run=MixedFaults", "./e2e/controllers/chaos")
			_, report, isCaught := strings.Cut(output, b.property.Violated())
			if err == nil || !isCaught {
				t.Fatalf("seed %s did not fail with a violation of %s (%v):\n%s", seed, b.property, err, output)
			}
			report, _, _ = strings.Cut(report, "chaos_test.go:")
			t.Logf("caught: %s%s", b.property.Violated(), strings.TrimRight(report, " \n"))
			t.Logf("all failed checks: %s", strings.Join(failedChecks.FindAllString(output, -1), ", "))
			if kept := keptLogs.FindStringSubmatch(output); kept != nil {
				must(t, os.RemoveAll(kept[1]))
			}
		})
	}
}
