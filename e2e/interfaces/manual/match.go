package manual

import (
	"regexp"
	"slices"
	"strings"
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
