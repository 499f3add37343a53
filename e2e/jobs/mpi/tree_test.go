package mpi

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/steptree"
	"github.com/muster-hpc/muster/rpc/client"
)

// talker numbers its lines until a file appears, prints how many there were, copies its input, and then runs the MPI program.
// MPI waits by spinning, so it must yield to the daemons that share the processors. With autogroups, its session must too.
const talker = `#!/bin/bash
exec 9<>pause.fifo
for ((i = 0; ; i++)); do
  echo "line $SLURM_PROCID $i"
  [ -e stop ] && break
  read -t 0.5 -u 9
done
echo "last $SLURM_PROCID $i $(sha256sum)"
echo 19 2>/dev/null >/proc/self/autogroup
exec chrt --idle 0 ./ring
`

func TestAStepOutlastsTheRelaysOfItsTree(t *testing.T) { breakRelays(t, 14, 2) }

func TestHeavyAStepOn100AgentsOutlastsTheRelaysOfItsTree(t *testing.T) { breakRelays(t, 100, 5) }

// breakRelays kills and pauses agents at the first two of three levels, while every task prints.
func breakRelays(t *testing.T, nodes, width int) {
	c := cluster.Up(t, "--nodes", strconv.Itoa(nodes+1), "--gpus", "0", "--timing", "production") // commands authenticate at n1
	setTreeWidth(t, c, width)
	compile(t, c, "mpicc.mpich", "ring.c", "ring")
	input := strings.Repeat("some input\n", 2_000)
	fatal.On(t, os.WriteFile(filepath.Join(c.Dir, "input"), []byte(input), 0o644))
	fatal.On(t, syscall.Mkfifo(filepath.Join(c.Dir, "pause.fifo"), 0o644)) // waiting on it starts no process
	checksum := fmt.Sprintf("%x  -", sha256.Sum256([]byte(input)))
	job := c.Must(c.Dir, "sbatch", "--parsable", "-N", strconv.Itoa(nodes), "--exclude=n1", "-o", "out", "-e", "err",
		"--wrap", "srun --mpi=pmi2 "+c.Script("talker", talker)+" <input")
	output := func() string {
		text, _ := os.ReadFile(filepath.Join(c.Dir, "out"))
		return string(text)
	}
	awaitAllRanks := func(what string) {
		before := len(output())
		c.Eventually(cluster.Slack(time.Minute), what, func() bool { return len(countLines(output()[before:])) == nodes })
	}
	awaitAllRanks("every rank prints")
	expectPMITree(t, c, job, width)

	top := steptree.Run{End: nodes}.Split(width)
	lower := steptree.Run{First: top[0].First + 1, End: top[0].End}.Split(width)
	name := func(run steptree.Run) string { return fmt.Sprintf("n%d", run.First+2) }
	for _, relay := range []string{name(top[1]), name(lower[0])} {
		c.Dev("kill", "--agent-only", relay)
		awaitAllRanks("every rank prints after the death of " + relay)
		c.Dev("start", relay)
	}
	for _, relay := range []string{name(lower[1]), name(top[0])} {
		c.Dev("pause", relay)
		awaitAllRanks("every rank prints while " + relay + " is paused")
		c.Dev("resume", relay)
	}
	fatal.On(t, os.WriteFile(filepath.Join(c.Dir, "stop"), nil, 0o644))
	c.WaitState(cluster.Slack(4*time.Minute), job, "COMPLETED")

	text := output()
	expectEveryLineOnce(t, text, nodes, checksum)
	expect(t, "the MPI program", cluster.Outcome{}, text, slices.Sorted(slices.Values(ranks(slices.Repeat([]int{1}, nodes)...))))
	if messages, _ := os.ReadFile(filepath.Join(c.Dir, "err")); strings.Contains(string(messages), "error") {
		t.Errorf("srun has printed:\n%s", messages)
	}
	if unusable := c.Must(c.Dir, "sinfo", "-h", "-t", "down,drain", "-o", "%N"); unusable != "" {
		t.Errorf("these nodes were blamed: %s", unusable)
	}
}

func expectPMITree(t *testing.T, c *cluster.Cluster, job string, width int) {
	id, err := strconv.ParseUint(job, 10, 32)
	fatal.On(t, err)
	answer, err := c.Client().Jobs().GetStep(t.Context(), &apiv1.GetStepRequest{JobId: uint32(id)})
	fatal.On(t, err)
	if prepared := answer.Step.Prepared; len(prepared) == 0 || int(prepared[0].PmiWidth) != width {
		t.Fatalf("the step has no PMI tree of width %d: %v", width, prepared)
	}
}

func setTreeWidth(t *testing.T, c *cluster.Cluster, width int) {
	service := c.Client().Cluster()
	known, err := service.GetCluster(t.Context(), &apiv1.GetClusterRequest{})
	fatal.On(t, err)
	known.Configuration.Settings.TreeWidth = uint32(width)
	_, err = service.Configure(t.Context(), &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: known.Configuration})
	fatal.On(t, err)
}

// countLines counts the numbered lines of each rank.
func countLines(text string) map[string]int {
	counts := map[string]int{}
	for line := range strings.Lines(text) {
		if words := strings.Fields(line); len(words) == 3 && words[0] == "line" {
			counts[words[1]]++
		}
	}
	return counts
}

// expectEveryLineOnce checks that each rank's lines count up to the number in its last line, and that it has read the whole input.
func expectEveryLineOnce(t *testing.T, text string, tasks int, checksum string) {
	next := make([]int, tasks)
	for line := range strings.Lines(text) {
		var rank, number int
		if _, err := fmt.Sscanf(line, "line %d %d\n", &rank, &number); err != nil {
			continue
		}
		if number != next[rank] {
			t.Fatalf("rank %d has printed line %d where %d was due", rank, number, next[rank])
		}
		next[rank]++
	}
	for rank, count := range next {
		if last := fmt.Sprintf("last %d %d %s\n", rank, count-1, checksum); strings.Count(text, last) != 1 {
			t.Errorf("the output does not have %q once", last)
		}
	}
}
