package pipeline

import (
	"fmt"
	"strings"
	"testing"
)

func TestOneElementNeverPassesForItsArray(t *testing.T) {
	s := newSite(t, "--controllers", "1", "--nodes", "1")
	const onlyOneElementSucceeds = `test $SLURM_JOB_ID = $SLURM_ARRAY_JOB_ID`
	submitted := s.Run(s.Dir, "sbatch", "--parsable", "--wait", "--array=0-2", "--wrap", onlyOneElementSucceeds)
	if submitted.Code != 1 {
		t.Fatalf("the array should have failed: %+v", submitted)
	}
	array := strings.TrimSpace(submitted.Stdout)
	listing := s.Must(s.Dir, "sacct", "-X", "--noheader", "--parsable2", "--format=jobid,state", "-j", array)
	element := completedElement(t, listing)
	single := s.Must(s.Dir, "sbatch", "--parsable", "--wait", "--wrap", "true")

	warning := fmt.Sprintf("job %s is an array; this is only about %s.", array, element)
	for _, command := range []string{"show job %s", "show job %s --json", "show step %s.batch", "logs %s", "checkpoint list %s"} {
		for job, wantsWarning := range map[string]bool{array: true, element: false, single: false} {
			line := fmt.Sprintf(command, job)
			got := s.Run(s.Dir, "muster", strings.Fields(line)...)
			if got.Code != 0 {
				t.Errorf("muster %s: %+v", line, got)
			}
			if wantsWarning && !strings.Contains(got.Stderr, warning) {
				t.Errorf("muster %s: stderr is %q, want %q", line, got.Stderr, warning)
			}
			if !wantsWarning && strings.Contains(got.Stderr, "array") {
				t.Errorf("muster %s warns without a cause: %q", line, got.Stderr)
			}
		}
	}

	for line, want := range map[string]string{
		"postmortem " + array:   fmt.Sprintf("Array %s: 2 of 3 elements had a failure", array),
		"postmortem " + element: fmt.Sprintf("No attempt of job %s has failed", element),
		"output get " + array:   element + "  COMPLETED",
	} {
		if got := s.Must(s.Dir, "muster", strings.Fields(line)...); !strings.Contains(got, want) {
			t.Errorf("muster %s: %q, want %q", line, got, want)
		}
	}
}

// completedElement returns the first element that sacct's lines of id and state show as completed.
func completedElement(t *testing.T, listing string) string {
	t.Helper()
	for _, line := range strings.Fields(listing) {
		if element, completed := strings.CutSuffix(line, "|COMPLETED"); completed {
			return element
		}
	}
	t.Fatalf("no element has completed:\n%s", listing)
	return ""
}
