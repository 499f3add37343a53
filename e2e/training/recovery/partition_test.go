package recovery

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// Two nodes lose each other and keep their leases. That is never the fault of a job.
func TestAPartitionBetweenTheNodesOfAJobIsNotBlamedOnItsCode(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	c, _ := cluster.UpInNetworks(t, 2)
	isolate := func(state string) {
		for _, port := range []string{"manag-n1", "manag-n2", "train-n1", "train-n2"} {
			cluster.IP(t, fmt.Sprintf("link set %s type bridge_slave isolated %s", port, state))
		}
	}
	awaitText := func(file, text string) {
		t.Helper()
		c.Eventually(cluster.Slack(30*time.Second), file+" has "+text, func() bool {
			data, _ := os.ReadFile(filepath.Join(c.Dir, file))
			return strings.Contains(string(data), text)
		})
	}
	submit := func(script string) string {
		return c.Must(c.Dir, "sbatch", "--parsable", "-N2", "--mem=100", "--requeue", "--open-mode=append", "--wrap", script)
	}
	const awaitCut = "until test -e cut; do sleep 0.1; done"
	succeeds := submit(`srun sh -c 'echo began $SLURM_PROCID; ` + awaitCut + `; echo ended $SLURM_PROCID'`)
	fails := submit(`echo attempt $MUSTER_ATTEMPT; ` + awaitCut + `; test $MUSTER_ATTEMPT = 2`)
	output := func(job string) string { return "slurm-" + job + ".out" }
	awaitText(output(succeeds), "began 1")
	awaitText(output(fails), "attempt 1")

	isolate("on")
	if err := os.WriteFile(filepath.Join(c.Dir, "cut"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	awaitText(output(succeeds), "waiting up to")
	awaitText(output(fails), "attempt 2")
	isolate("off")

	c.WaitState(cluster.Slack(time.Minute), succeeds, "COMPLETED")
	awaitText(output(succeeds), "ended 1")
	c.WaitState(cluster.Slack(30*time.Second), fails, "COMPLETED")
	report := c.Must(c.Dir, "muster", "postmortem", fails)
	if !strings.Contains(report, "hardware") || !strings.Contains(report, "could not reach") {
		t.Errorf("the postmortem does not name the network:\n%s", report)
	}
}

// The first node is cut off, and saves the job's first checkpoint after the next attempt has been prepared.
func TestAJobResumesFromAFirstCheckpointThatACutOffNodeSaved(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	c, networks := cluster.UpInNetworks(t, 3, "--lease", "4s", "--fence-window", "20s")
	script := c.Script("job.sh", `#!/bin/bash
mkdir -p ckpt
if [ $MUSTER_ATTEMPT != 1 ]; then echo "step $MUSTER_CHECKPOINT_STEP" > resumed; exit; fi
echo $SLURMD_NODENAME > first
until test -e save; do sleep 0.1; done
printf '\x60\0\0\0\0\0\0\0%-96s%016d' '{"optimizer.step":{"dtype":"U8","shape":[16],"data_offsets":[0,16]}}' 7 > ckpt/step-7.safetensors
echo yes > saved
sleep 600
`)
	read := func(name string) string {
		data, _ := os.ReadFile(filepath.Join(c.Dir, name))
		return strings.TrimSpace(string(data))
	}
	job := c.Must(c.Dir, "sbatch", "--parsable", "-N2", "--requeue", "--checkpoint-dir="+c.Dir+"/ckpt", script)
	c.Eventually(cluster.Slack(30*time.Second), "it runs", func() bool { return read("first") != "" })
	networks.Cut(read("first"), "management", "training")
	defer networks.Mend(read("first"), "management", "training")
	logs := &gang{t: t, c: c}
	c.Eventually(cluster.Slack(30*time.Second), "the next attempt is prepared", func() bool {
		return !logs.logged(time.Time{}, `msg="prepared on all nodes"`, "job="+job+" attempt=2").IsZero()
	})
	if err := os.WriteFile(filepath.Join(c.Dir, "save"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	c.Eventually(cluster.Slack(30*time.Second), "it restarts", func() bool { return read("resumed") != "" })
	if read("saved") == "" {
		t.Fatal("the node self-fenced before the job could save")
	}
	if resumed := read("resumed"); resumed != "step 7" {
		t.Errorf("the job resumed from %q instead of its checkpoint", resumed)
	}
}
