package retention

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// commitScript saves $2 from the directory $1 and commits it. A later attempt says what it was given.
const commitScript = `#!/bin/sh -e
if [ "$MUSTER_ATTEMPT" != 1 ]; then
	echo "$MUSTER_CHECKPOINT_STEP $MUSTER_CHECKPOINT_PATH" > "$1.resumed"
	exit
fi
mkdir -p "$1.out"
cp -r "$1/$2" "$1.out/"
muster checkpoint commit "$1.out/$2" --step 300
echo yes > "$1.committed"
exec sleep 600
`

// Each checkpoint is one that a scan of the declared directory doubts, or numbers otherwise.
func TestAJobResumesFromItsCommitWhateverAScanFinds(t *testing.T) {
	c := cluster.Up(t, "--nodes", "2")
	script, d := c.Script("commit.sh", commitScript), &disk{t: t, now: time.Now().Add(-time.Hour)}
	weights := func(path string) { d.write(path, d.torchArchive(0, "model")) }
	saves := []struct {
		name  string
		write func(path string)
	}{
		{"step_300", func(p string) { weights(p + "/model.pt"); d.torchSave(p + "/optim.pt") }},
		{"step_300", func(p string) { d.torchSave(p + "/checkpoint.pt") }},
		{"300", func(p string) { d.torchSave(p + "/rank0.pt"); d.torchSave(p + "/rank1.pt") }},
		{"checkpoint-300", func(p string) { d.safetensors(p + "/adapter_model.safetensors"); d.torchSave(p + "/optimizer.pt") }},
		{"step-300", func(p string) { d.distributed(p, true); d.check(os.Remove(p + "/.metadata")) }},
		{"model_step300.pt", weights},
		{"last.pt", d.torchSave},
		{"epoch2.pt", d.torchSave},
	}
	stage := func(i int) string { return filepath.Join(c.Dir, fmt.Sprint("save", i)) }
	await := func(file string) string {
		var text []byte
		c.Eventually(cluster.Slack(time.Minute), file+" is written", func() bool {
			text, _ = os.ReadFile(file)
			return len(text) > 0
		})
		return strings.TrimSpace(string(text))
	}
	var jobs []string
	for i, save := range saves {
		save.write(filepath.Join(stage(i), save.name))
		jobs = append(jobs, c.Must(c.Dir, "sbatch", "--parsable", "--requeue", "--mem=10", "--checkpoint-dir="+stage(i)+".out", script, stage(i), save.name))
	}
	for i := range saves {
		await(stage(i) + ".committed")
	}

	c.Must(c.Dir, "scontrol", "requeue", strings.Join(jobs, ","))

	for i, save := range saves {
		if got, want := await(stage(i)+".resumed"), "300 "+stage(i)+".out/"+save.name; got != want {
			t.Errorf("job %s resumes from %q, want %q:\n%s", jobs[i], got, want, c.Must(c.Dir, "muster", "checkpoint", "list", jobs[i]))
		}
	}
}
