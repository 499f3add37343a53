// Package manualpage gives tests the commands of the operator's guide. Callers run in a directory directly below e2e.
package manualpage

import (
	"os"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/internal/fatal"
)

// Block returns the first code block under a heading of a page in docs/operator.
func Block(t testing.TB, page, heading string) string {
	t.Helper()
	text, err := os.ReadFile("../../docs/operator/" + page)
	fatal.On(t, err)
	_, section, _ := strings.Cut(string(text), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	parts := strings.Split(section, "```")
	if len(parts) < 3 {
		t.Fatalf("%s has no code under %q", page, heading)
	}
	_, block, _ := strings.Cut(parts[1], "\n")
	return block
}
