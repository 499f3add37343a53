//go:build integration

package planted

import (
	"fmt"
	"strings"
	"testing"
)

const asideDir = "checkpoint/store/internal/aside/"

// asideBugs are bugs in setting checkpoints aside, by the test or example of that package which must fail.
var asideBugs = map[string]replacement{
	"another_job's":      {asideDir + "plan.go", "case !s.isOwn():", "case !s.isOwn() && !BUG:"},
	"committed":          {asideDir + "arrange.go", `why != ""`, "OLD && !BUG"},
	"saved_again":        {asideDir + "arrange.go", "found.Manifest != s.ManifestHash", "OLD && !BUG"},
	"two_trainings":      {asideDir + "plan.go", "!all.isOfEarlierTraining(s)", "OLD || BUG"},
	"own_layout":         {asideDir + "plan.go", "&& all.mayBeMisjudged(s)", "OLD && !BUG"},
	"Megatron":           {asideDir + "pointers.go", "!ok || isKept", "BUG || OLD"},  // The old pointer is not kept.
	"only_file_diverged": {asideDir + "arrange.go", "&& !s.Restored", "OLD && !BUG"}, // An unreported rename is lost.
	"OverwritesNothing":  {asideDir + "shelf.go", "if exists(path)", "OLD && !BUG"},
}

func TestBugsInSettingAsideFailTheirTests(t *testing.T) {
	files := changedFiles{asideDir + "planted.go": `package aside; import "os"; var planted = os.Getenv("PLANTED")`}
	for name, r := range asideBugs {
		r.new = strings.ReplaceAll(r.new, "BUG", fmt.Sprintf("(planted == %q)", name))
		files.apply(t, r, "aside_test.go")
	}
	program := t.TempDir() + "/aside.test"
	if output, err := run(nil, "go", "test", "-c", "-vet=off", "-overlay", writeOverlay(t, files), "-o", program, "./"+asideDir); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	if output, err := run(nil, program); err != nil {
		t.Fatalf("without a bug: %v\n%s", err, output)
	}
	for name := range asideBugs {
		if output, _ := run([]string{"PLANTED=" + name}, program); !strings.Contains(output, name+" (") {
			t.Errorf("%s does not fail with its bug:\n%s", name, output)
		}
	}
}
