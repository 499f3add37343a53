package manual

import "testing"

func TestOnlyVariablePartsOfOutputMayDiffer(t *testing.T) {
	for _, test := range []struct {
		shown, actual string
		want          bool
	}{
		{"1 alice R 0:03 n[1-2]", "   1  root  R 1:10:59 n[1-2]  ", true},
		{"1 alice R 0:03 n[1-2]", "1 root PD 0:03 n[1-2]", false},
		{"1 alice R 0:03 n[1-2]", "1 root R 0:03 n1", false},
		{"at 2026-01-02 03:04:05, for 3s", "at 2031-11-12 13:14:15, for 1m2.5s", true},
		{"at 2026-01-02 03:04:05", "at Unknown", false},
		{"useful 1.6 %", "useful 35.0 %", true},
		{"4 steps", "5 steps", false},
		{"leader ...)", "leader c2)", true},
		{"a ... d", "a b\nc d", false},
		{"a\n...\nd", "a\nb\nc\nd", true},
		{"a\n...\nd", "a\nd", true},
		{"a", "a\nb", false},
		{"b", "a\nb", false},
		{"", "a", false},
		{"a", "srun: job 3 queued and waiting for resources\na", true},
		{"a", "srun: error: job 3 failed\na", false},
	} {
		if got := matches(outputLines(test.shown), outputLines(test.actual)); got != test.want {
			t.Errorf("shown %q, actual %q: match is %v, want %v", test.shown, test.actual, got, test.want)
		}
	}
}
