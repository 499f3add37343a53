package recovery

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// largeSaver commits a part every five seconds, whose step is the time. The parts are sparse files, which spares the disk: copies are whole.
const largeSaver = `#!/bin/sh
echo "$SLURMD_NODENAME $MUSTER_LOCAL_DIR 0 ${MUSTER_LOCAL_CHECKPOINT_STEP:-0} $(stat -c %s "$MUSTER_LOCAL_CHECKPOINT_PATH/shard")" > started.$MUSTER_ATTEMPT.$SLURM_NODEID
while step=$(($(date +%s) / 5 * 5 + 5)); do
	until [ $(date +%s) -ge $step ]; do sleep 0.2; done
	mkdir "$MUSTER_LOCAL_DIR/$step"
	truncate -s $1 "$MUSTER_LOCAL_DIR/$step/shard"
	muster checkpoint commit --local "$MUSTER_LOCAL_DIR/$step" --step $step
done
`

// A copy takes longer than the save interval, and shares its link with the leases.
func TestLocalCheckpointsOutgrowTheOnlyLinkAndStarveNoLease(t *testing.T) {
	if !cluster.OwnNetwork(t) {
		return
	}
	megabytesPerS, size, run := 10, 60_000_000, 30*time.Second
	if cluster.Campaign() {
		megabytesPerS, size, run = 100, 1_000_000_000, 2*time.Minute
	}
	t.Setenv("MUSTER_TEST_AGENT_OPTION", "--task-address=")
	c, networks := cluster.UpInNetworks(t, 4, "--controllers", "1")
	for _, node := range []string{"n2", "n3", "n4"} {
		networks.Limit(node, "management", megabytesPerS)
	}
	id := c.Must(c.Dir, "sbatch", "--parsable", "--requeue", "-N2", "--exclude=n1", fmt.Sprintf("--local-dir=%dM", 6*size/1e6),
		"--wrap", fmt.Sprint("srun ", c.Script("saver", largeSaver), " ", size))
	first := awaitLocalStarts(c, 1, 2)
	time.Sleep(run)

	if sent, most := bytesSent(t), run.Seconds()*float64(megabytesPerS)*1e6; sent["manag-n2"] < most/3 || sent["manag-n2"] > 1.2*most {
		t.Fatalf("the link can carry %.0f bytes, and the nodes have sent %v", most, sent)
	}

	lostAt := time.Now()
	c.Dev("kill", first[1].node)
	for _, s := range awaitLocalStarts(c, 2, 2) {
		age := lostAt.Sub(time.Unix(int64(s.step), 0))
		t.Logf("%s resumes %.0f s after the loss, from a part that was %.0f s old then", s.node, time.Since(lostAt).Seconds(), age.Seconds())
		if gotSize := s.slot; age > 40*time.Second || gotSize != size {
			t.Errorf("%s resumes from %d bytes that were %v old", s.node, gotSize, age)
		}
	}
	if states := c.Must(c.Dir, "sacct", "-DXnP", "-j", id, "-o", "state"); states != "NODE_FAIL\nRUNNING" {
		t.Errorf("the attempts are %q", states)
	}
	for _, node := range []string{"n2", "n3", "n4"} {
		log, err := os.ReadFile(c.Process(node).Log)
		fatal.On(t, err)
		if strings.Contains(string(log), "the lease is lost") {
			t.Errorf("the lease of %s has expired:\n%s", node, log)
		}
	}
}

func TestLocalCheckpointsAreCopiedOnTheTrainingNetwork(t *testing.T) {
	if !cluster.OwnNetwork(t) {
		return
	}
	const size = 20e6
	c, _ := cluster.UpInNetworks(t, 2, "--controllers", "1")
	c.Must(c.Dir, "sbatch", "--wait", "-N2", "--local-dir=200M", "--wrap",
		fmt.Sprintf(`srun sh -c 'cd $MUSTER_LOCAL_DIR && mkdir p && truncate -s %d p/f && muster checkpoint commit --local p --step 1 --wait'`, int(size)))
	if sent := bytesSent(t); sent["train-n2"] < size || sent["manag-n2"] > size/10 {
		t.Errorf("n2 has sent %.0f bytes on the training network, and %.0f on the management network", sent["train-n2"], sent["manag-n2"])
	}
}

// bytesSent returns what the nodes have sent, by the names of their switch ports.
func bytesSent(t *testing.T) map[string]float64 {
	counters, err := os.ReadFile("/proc/self/net/dev")
	fatal.On(t, err)
	sent := map[string]float64{}
	for line := range strings.Lines(string(counters)) {
		if name, numbers, isLink := strings.Cut(line, ":"); isLink {
			sent[strings.TrimSpace(name)], _ = strconv.ParseFloat(strings.Fields(numbers)[0], 64)
		}
	}
	return sent
}
