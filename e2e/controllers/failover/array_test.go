package failover

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// TestAnArrayOutlivesTheLeader runs a throttled array, and another one whose elements follow those of the first, and kills the leader meanwhile: every
// element runs once, no more at a time than may, and none before the one that it follows.
func TestAnArrayOutlivesTheLeader(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "2")
	script := c.Script("element", `#!/bin/sh
date +"begin $SLURM_ARRAY_JOB_ID $SLURM_ARRAY_TASK_ID %s.%N" >> log
sleep 0.5
date +"end $SLURM_ARRAY_JOB_ID $SLURM_ARRAY_TASK_ID %s.%N" >> log
`)
	first := c.Must(c.Dir, "sbatch", "--parsable", "--array=0-19%4", script)
	next := c.Must(c.Dir, "sbatch", "--parsable", "--array=0-19", "--dependency=aftercorr:"+first, script)
	last := c.Must(c.Dir, "sbatch", "--parsable", "--dependency=afterok:"+first+":"+next, "--wrap", "echo done >> log")
	log := func() string {
		text, _ := os.ReadFile(filepath.Join(c.Dir, "log"))
		return string(text)
	}
	c.Eventually(cluster.Slack(30*time.Second), "some have run", func() bool { return strings.Count(log(), "end "+first) >= 4 })
	c.Dev("kill", "leader")
	c.Eventually(cluster.Slack(60*time.Second), "the job after both arrays has run", func() bool { return strings.Contains(log(), "done\n") })
	c.WaitState(cluster.Slack(30*time.Second), last, "COMPLETED", "FAILED")

	running, most := 0, 0
	var lines []string
	for line := range strings.Lines(log()) {
		lines = append(lines, strings.TrimSpace(line))
	}
	at := func(what, array string, index int) int {
		prefix := fmt.Sprintf("%s %s %d ", what, array, index)
		is := func(line string) bool { return strings.HasPrefix(line, prefix) }
		i := slices.IndexFunc(lines, is)
		if i < 0 || slices.ContainsFunc(lines[i+1:], is) {
			t.Errorf("%q is not there once", prefix)
		}
		return i
	}
	for _, line := range lines {
		switch {
		case strings.HasPrefix(line, "begin "+first+" "):
			running++
		case strings.HasPrefix(line, "end "+first+" "):
			running--
		}
		most = max(most, running)
	}
	if most > 4 {
		t.Errorf("%d elements ran at a time", most)
	}
	for i := range 20 {
		if at("begin", first, i); at("end", first, i) > at("begin", next, i) {
			t.Errorf("element %d of the second array ran before that of the first had ended", i)
		}
		at("end", next, i)
	}
	if got := c.Must(c.Dir, "sacct", "-nXP", "-j", first+"_7", "-o", "JobID,State"); got != first+"_7|COMPLETED" {
		t.Errorf("sacct says %q", got)
	}
	if _, err := os.Stat(filepath.Join(c.Dir, "slurm-"+first+"_7.out")); err != nil {
		t.Error(err)
	}
}
