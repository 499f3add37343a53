package manual

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/proto/policy"
)

const updateActions = "go test ./e2e/interfaces/manual -run TestTheListOfActions -update"

func TestTheListOfActionsIsThePolicysTable(t *testing.T) {
	const page, marker = "docs/user/actions.md", "<!-- Generated: " + updateActions + " -->\n"
	want := "| Finding | Evidence | What Muster does | Default |\n|---|---|---|---|"
	for _, row := range policy.Rows {
		action := strings.ToUpper(row.Action[:1]) + row.Action[1:]
		response := strings.ToLower(strings.TrimPrefix(row.Default.String(), "RESPONSE_"))
		want += fmt.Sprintf("\n| `%s` | %s | %s. | `%s` |", row.Name, row.Evidence, action, response)
	}
	path := filepath.Join(repository, page)
	text, err := os.ReadFile(path)
	must(t, err)
	before, rest, hasMarker := strings.Cut(string(text), marker)
	got, after, _ := strings.Cut(rest, "\n\n")
	switch {
	case !hasMarker:
		t.Errorf("%s lacks the line %s", page, marker)
	case *update:
		must(t, os.WriteFile(path, []byte(before+marker+want+"\n\n"+after), 0o644))
	case got != want:
		t.Errorf("%s is stale; run: %s", page, updateActions)
	}
}
