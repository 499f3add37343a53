package manual

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	timestampPattern = `\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:\.\d+)?Z?`
	percentPattern   = `\d+\.\d ?%`
	durationPattern  = `(?:(?:\d+-)?\d+(?::\d\d){1,2}(?:\.\d+)?|(?:\d+(?:\.\d+)? ?(?:h|ms|min|m|s))+)`
)

// variablePart finds what may differ between the page and a run. Group i matches the pattern replacements[i-1].
var (
	variablePart = regexp.MustCompile(`(\.\.\.)|(` + timestampPattern + `)|\b(` + durationPattern + `)\b|(` + percentPattern + `)|\b(alice)\b|( +)`)
	replacements = []string{`.*`, timestampPattern, durationPattern, percentPattern, `\S+`, ` +`}
)

// waitNotice matches what srun and salloc print only when a start takes long, as on a busy machine.
var waitNotice = regexp.MustCompile(
	`^(srun|salloc): (job \d+ queued and waiting for resources|job \d+ has been allocated resources|Pending job allocation \d+)$`)

// outputLines splits a command's output into the lines that are compared.
func outputLines(output string) []string {
	var lines []string
	for text := range strings.Lines(output) {
		lines = append(lines, strings.TrimRight(text, " \r\n"))
	}
	return slices.DeleteFunc(lines, waitNotice.MatchString)
}

// matches reports whether the actual output is what the page shows.
func matches(shown, actual []string) bool {
	var pattern, text strings.Builder
	for _, l := range shown {
		l = strings.TrimSpace(l)
		if l == "..." {
			pattern.WriteString(`(?:.*\n)*`)
		} else {
			pattern.WriteString(linePattern(l) + `\n`)
		}
	}
	for _, l := range actual {
		text.WriteString(strings.TrimSpace(l) + "\n")
	}
	return regexp.MustCompile(`^` + pattern.String() + `$`).MatchString(text.String())
}

func linePattern(shown string) string {
	var pattern strings.Builder
	end := 0
	for _, bounds := range variablePart.FindAllStringSubmatchIndex(shown, -1) {
		pattern.WriteString(regexp.QuoteMeta(shown[end:bounds[0]]))
		for i, replacement := range replacements {
			if bounds[2*(i+1)] >= 0 {
				pattern.WriteString(replacement)
			}
		}
		end = bounds[1]
	}
	return pattern.String() + regexp.QuoteMeta(shown[end:])
}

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
