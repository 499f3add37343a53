package launch

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// diskUsage is how many bytes the files below a directory take.
func diskUsage(dir string) (total int64) {
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		var file syscall.Stat_t
		if syscall.Lstat(path, &file) == nil {
			total += file.Blocks * 512
		}
		return nil
	})
	return total
}

// The task writes 150 MB while srun is stopped. All of that waits on the node, and arrives; afterwards only its end is kept, for sattach.
func TestDeliveredOutputIsCappedAndUndeliveredOutputIsKept(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1")
	patience, steps := cluster.Slack(60*time.Second), filepath.Join(filepath.Dir(c.Socket()), "steps")
	awaitFile := func(name string) {
		t.Helper()
		c.Eventually(patience, "there is a file "+name, func() bool {
			_, err := os.Stat(filepath.Join(c.Dir, name))
			return err == nil
		})
	}
	c.Must(c.Dir, "sbatch", "-o", "log", c.Script("job", `#!/bin/bash
await() { until [ -e $1 ]; do sleep 0.1; done; }
write() { yes 0123456789 | head -c 150000000; echo last line; }
export -f await write
srun bash -c 'touch running; await stopped; write; touch written; await attached' > >(tee >(grep -q 'last line' && touch delivered; cat >/dev/null) | cksum >got) &
srun=$!
await running; kill -STOP $srun; touch stopped
await continue; kill -CONT $srun
wait $srun; write | cksum >want
until [ -s got ]; do sleep 0.1; done; cmp got want
`))
	awaitFile("written")
	c.Eventually(patience, "the undelivered output is on the node", func() bool { return diskUsage(steps) > 130e6 })
	c.Script("continue", "")
	awaitFile("delivered")
	c.Eventually(patience, "the delivered output is capped", func() bool { return diskUsage(steps) < 44<<20 })

	attach := exec.Command(c.Script("attach", `#!/bin/bash
set -o pipefail
sattach 1.0 | { grep -m1 'last line'; touch attached; cat; }
`))
	attach.Dir, attach.Env = c.Dir, c.Env
	if out, err := attach.CombinedOutput(); err != nil || !strings.Contains(string(out), "last line\n") {
		t.Errorf("sattach: %v, %q", err, out)
	}
	c.WaitState(patience, "1", "COMPLETED")
}
