// Package manualpage gives tests the commands of the operator's guide. Callers run in a directory directly below e2e.
package manualpage

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

var fencedBlock = regexp.MustCompile("(?s)```([a-z]*)\n(.*?)```")

// Block returns the first code block under a heading of a page in docs/operator.
func Block(t testing.TB, page, heading string) string {
	t.Helper()
	return Blocks(t, page, heading)[0]
}

// Blocks returns the code blocks under a heading of a page in docs/operator. A diagram is not code.
func Blocks(t testing.TB, page, heading string) []string {
	t.Helper()
	text, err := os.ReadFile("../../../docs/operator/" + page)
	fatal.On(t, err)
	_, section, _ := strings.Cut(string(text), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	var blocks []string
	for _, match := range fencedBlock.FindAllStringSubmatch(section, -1) {
		if language, code := match[1], match[2]; language != "mermaid" {
			blocks = append(blocks, code)
		}
	}
	if len(blocks) == 0 {
		t.Fatalf("%s has no code under %q", page, heading)
	}
	return blocks
}
