package autoresume

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// pairCheck holds a lock while it runs. It waits for the file "go.JOB", meets its partner, and fails beside n4.
const pairCheck = `#!/bin/bash
cd "$(dirname "$0")"
exec 9> pair.lock
flock -s 9
meeting=pair.$MASTER_ADDR.$MASTER_PORT.$SLURM_JOB_NODELIST
echo "$MUSTER_NODE" | tee -a "tested.$SLURM_JOB_ID" > "$meeting.$SLURM_PROCID"
until [ -e "go.$SLURM_JOB_ID" -a -s "$meeting.0" -a -s "$meeting.1" ]; do sleep 0.1; done
if grep -q n4 "$meeting".*; then echo the all-reduce failed; exit 1; fi
`

func TestAHangThatReturnsIsSearchedForInPairs(t *testing.T) {
	t.Parallel()
	s := &site{Cluster: cluster.Up(t, "--controllers", "3", "--nodes", "6"), t: t}
	const settings = `settings: {health_checks: [{name: pair, command: [%s], times: [in_pairs], timeout_s: 600}]}`
	s.Must(s.Dir, "muster", "apply", "-f", s.Script("check.yaml", fmt.Sprintf(settings, s.Script("pair", pairCheck))))
	hangUntilSearched := func(hang string) (id string) {
		id = s.submit("case $(scontrol show hostnames) in *n4*) "+hang+";; esac", "--auto-resume", "-N4",
			"--hang-timeout=0:10", `--progress-pattern=step (?P<step>\d+)`) // Without a pattern the timeout would be 150 s.
		s.await(id, s.file("tested."+id), "n2", "n3", "n4", "n5")
		s.await(id, s.output("muster", "why", id), "attempt 2 hung, and its nodes are being tested in pairs")
		return id
	}

	id := hangUntilSearched("echo Watchdog caught collective operation timeout; exit 1")
	s.Must(s.Dir, "scancel", id)
	s.await(id, s.output("sinfo", "-h", "-tidle", "-o%N"), "n[1-6]")
	if exec.Command("flock", "-w5", filepath.Join(s.Dir, "pair.lock"), "true").Run() != nil {
		t.Error("a check runs on after the job's cancellation")
	}

	id = hangUntilSearched("sleep 600")
	s.Dev("kill", s.Leader())
	s.touch("go." + id)
	s.await(id, s.output("sacct", "-XnP", "-oState", "-j", id), "COMPLETED")
	s.await(id, s.output("muster", "postmortem", id),
		"4 nodes were tested in pairs, and n4 failed with two partners", "on n4: the all-reduce failed", "attempt 3 started")
	s.checkDrained("")
}
