package postmortem

import (
	"strings"
	"testing"
)

func TestLastWordsAreShortValidAndWhole(t *testing.T) {
	long := strings.Repeat("x", 1000) + "\nthe reason\x1b[31m\xff is ünknown\n\n"
	if got := lastWords([]byte(long)[len(long)-maxLastWords:]); got != "the reason[31m is ünknown" {
		t.Errorf("%q", got)
	}
	if got := lastWords([]byte(strings.Repeat("y", maxLastWords))); len(got) != maxLastWords {
		t.Errorf("a long line is cut to %d bytes", len(got))
	}
}
