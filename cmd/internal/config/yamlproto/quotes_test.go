package yamlproto

import (
	"strings"
	"testing"
)

func TestAValueInCurlyQuotesIsRefusedAtItsLine(t *testing.T) {
	for _, text := range []string{"saves:\n  dir: “out”", "log:\n  progress: ‘step (\\d+)’", "saves:\n  pointers: [a, „b“]", "exit-codes:\n  “3”: hold"} {
		if _, err := Parse("p.yaml", text); err == nil || !strings.HasPrefix(err.Error(), "p.yaml:2: the value begins with the curly quote") {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestCurlyQuotesThatAreMeantAreKept(t *testing.T) {
	for _, text := range []string{"failure: '“x” is missing'", "failure: can’t open", "failure: |\n  “x”", "description: “Big” lab", "dir: out # “x”"} {
		if _, err := Parse("p.yaml", text); err != nil {
			t.Errorf("%q: %v", text, err)
		}
	}
}
