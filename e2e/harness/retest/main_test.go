package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// runFixture returns what retest prints for some tests of the fixture, and the directory of its records.
func runFixture(t *testing.T, tests string) (output, records string, err error) {
	records = t.TempDir()
	t.Setenv("MUSTER_TEST_REPEATED", filepath.Join(records, "repeated"))
	t.Setenv("MUSTER_TEST_SKIPPED", filepath.Join(records, "skipped"))
	var out strings.Builder
	err = retest([]string{"go", "test", "-vet=off", "-run", "^Test(" + tests + ")$", "./testdata/fixture"}, &out)
	return out.String(), records, err
}

func TestOnlyATestThatIsRightButLateIsRepeated(t *testing.T) {
	for _, c := range []struct {
		tests, shows string
		runs         int
		passes       bool
	}{
		{"Late", "FLAKY", 3, true},
		{"LateWait", "until the job completes", 3, true},
		{"AlwaysLate", "--- FAIL: TestAlwaysLate", 2, false},
		{"Late|Wrong|Skips", "two live attempts", 1, false},
		{"LateAndWrong", "two live attempts", 1, false},
		{"LateAndPanic", "panic: broken", 1, false},
		{"VainWait", "the job never completes", 1, false},
	} {
		output, records, err := runFixture(t, c.tests)
		runs := strings.Count(output, "ok  \t") + strings.Count(output, "FAIL\t")
		if runs != c.runs || (err == nil) != c.passes {
			t.Errorf("%+v: %d runs, error %v:\n%s", c, runs, err, output)
		}
		if !strings.Contains(output, c.shows) || strings.Contains(output, "chatter") {
			t.Errorf("%+v: the output is:\n%s", c, output)
		}
		repeated, _ := os.ReadFile(filepath.Join(records, "repeated"))
		if isListed := strings.Contains(string(repeated), c.tests); isListed != (c.runs > 1) {
			t.Errorf("%+v: the repeated tests are %q", c, repeated)
		}
	}
}

func TestAnUnexpectedSkipFailsTheRun(t *testing.T) {
	for _, tests := range []string{"Nested", "Skips", "Skips"} { // The last result comes from Go's test cache.
		_, records, err := runFixture(t, tests)
		fatal.On(t, err)
		output, err := exec.Command("../../../.ci/skips", filepath.Join(records, "skipped")).CombinedOutput()
		for _, want := range []string{"fixture TestSkips/a: needs a\n", "fixture TestSkips/b: needs b\n"} {
			if err == nil || !strings.Contains(string(output), want) {
				t.Errorf("%s: want a failure with %q, got %v:\n%s", tests, want, err, output)
			}
		}
	}
}
