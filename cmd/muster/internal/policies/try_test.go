package policies

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/muster-hpc/muster/checkpoint/store"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
)

func TestMain(m *testing.M) {
	store.Main() // A scan runs in a child process.
	os.Exit(m.Run())
}

func TestATrialSaysWhatItHasRecognisedAndWhatNot(t *testing.T) {
	t.Chdir(t.TempDir())
	files := fstest.MapFS{}
	for name, text := range map[string]string{
		"good.yaml": `{log: {progress: 'it=(?P<step>\d+) L=(?P<loss>\S+)', nan-lines: 2}, saves: {name: 's{step}', marker: OK},
			errors: [{name: BAD_GPU, kind: node, contains: device lost}], responses: {nan-loss: warn}}`,
		"other.yaml": `{log: {progress: 'step (?P<step>\d+)'}, saves: {name: 'snap{step}'}}`,
		"log":        "it=1 L=2.5\nit=2 L=2\nit=3 L=nan\nit=4 L=nan\nxpu: device lost\n",
		"out/s9/w":   "weights", "out/s9/OK": "", "out/s10/w": "wei",
	} {
		files[name] = &fstest.MapFile{Data: []byte(text)}
	}
	if err := os.CopyFS(".", files); err != nil {
		t.Fatal(err)
	}
	for words, wants := range map[string][]string{
		"good.yaml --log log --dir out": {"from 1 to 4", "nan-loss (warn): line 4", "BAD_GPU (node)", "Newest save out/s9",
			"9 out/s9 complete 10 out/s10 partial", "exit: ok"},
		"good.yaml --log log":            {"Last loss 2", "exit: ok"},
		"other.yaml --log log --dir out": {"no training step was found", "no complete save was found"},
		"good.yaml --dir typo":           {"typo is not a directory"},
	} {
		var out strings.Builder
		c := tryCommand(&cli.App{Out: &out})
		c.SilenceErrors, c.SilenceUsage = true, true
		c.SetArgs(strings.Fields(words))
		outcome := "ok"
		if err := c.ExecuteContext(t.Context()); err != nil {
			outcome = err.Error()
		}
		got := strings.Join(strings.Fields(out.String()), " ") + " exit: " + outcome
		for _, want := range wants {
			if !strings.Contains(got, want) {
				t.Errorf("%s: %q is missing in: %s", words, want, got)
			}
		}
	}
}
