package manual

import (
	"strings"
	"testing"
)

func TestUntestedShellCodeIsRefused(t *testing.T) {
	for document, want := range map[string]string{
		"```bash\nsqueue\n```":                                "1: this block is not tested",
		"```\nsqueue\n```":                                    "1: this block is not tested",
		"```text\n$ squeue\n```":                              "1: this block is not tested",
		"Run:\n\n    squeue\n":                                "3: indented code",
		"```console\nsqueue\n```":                             "1: a console block must start",
		"<!-- not run: -->\n```bash\nsqueue\n```":             "2: the comment",
		"<!-- skip: slow -->\n```console\n$ squeue\n```":      "2: unknown comment",
		"<!-- retry: sacct -->\n```console\n$ squeue\n```":    "2: no command to retry",
		"<!-- not run: needs MPI -->\n\n```bash\nmpirun\n```": "3: this block is not tested",
	} {
		if _, err := parsePage(document); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", document, err, want)
		}
	}
}

func TestDiagramsAreNotRun(t *testing.T) {
	blocks, err := parsePage("```mermaid\nflowchart LR\n\n    a --> b\n```")
	if err != nil || len(blocks) > 0 {
		t.Errorf("got %v, %v", blocks, err)
	}
}
