package filepattern

import (
	"testing"
)

func TestFilenamePatterns(t *testing.T) {
	names := Values{JobID: 12, StepID: 3, JobName: "name", User: "me", Restarts: 2}
	array := Values{JobID: 12, StepID: 3, ArrayJob: 10, ArrayTask: 7}
	for pattern, want := range map[string][2]string{
		"%j-%A-%a":    {"12-12-4294967294", "12-10-7"},
		"%J %s %4s":   {"12.3 3 0003", "12.3 3 0003"},
		"%x_%u_%r_%%": {"name_me_2_%", "__0_%"},
		"%04j%99j":    {"00120000000012", "00120000000012"},
		`a\%j`:        {"a%j", "a%j"},
		"%t%N%q%5":    {"%t%N%q%5", "%t%N%q%5"},
		"%3a":         {"4294967294", "007"},
		"%":           {"%", "%"},
	} {
		if got, inArray := names.Expand(pattern), array.Expand(pattern); got != want[0] || inArray != want[1] {
			t.Errorf("%q: %q, %q", pattern, got, inArray)
		}
	}
	for pattern, want := range map[string]bool{"%t": true, "a.%4t": true, "%N": true, "%n.x": true, "%j_%s": false, "%%t": false, `\%t`: false, "t": false, "": false} {
		if IsPerTask(pattern) != want {
			t.Errorf("%q: %v", pattern, !want)
		}
	}
}

func TestLettersOfTasksAndTheBatchStep(t *testing.T) {
	values := Values{JobID: 12, IsBatchStep: true, Task: &Task{Node: "n1", NodeIndex: 2, Rank: 5}}
	if got, want := values.Expand("%4J/%N-%2n-%t%é"), "0012/n1-02-5%é"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
