package elastic

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// awaitShown waits until a command of muster prints all of some texts.
func (s *site) awaitShown(command string, texts ...string) {
	s.t.Helper()
	for _, text := range texts {
		s.Eventually(patience, "muster "+command+" shows "+text, func() bool {
			return strings.Contains(s.Run(s.Dir, "muster", strings.Fields(command)...).Stdout, text)
		})
	}
}

func TestAStragglerIsShownAndItsJobMovesOffItWhenAReplacementIsFree(t *testing.T) {
	t.Parallel()
	s := startSite(t, "5")
	check := s.Script("check", "#!/bin/sh\necho $MUSTER_NODE >> "+filepath.Join(s.Dir, "checked")+"\n")
	s.configure(func(c *apiv1.Configuration) {
		c.Settings.LemonFaults = 1
		c.Settings.HealthChecks = []*apiv1.HealthCheck{{Name: "burn", Command: []string{check}, Times: []apiv1.CheckTime{apiv1.CheckTime_CHECK_TIME_ON_FAILURE}}}
	})
	rank := s.Script("rank", `#!/bin/sh
busy=2.0$SLURM_PROCID; [ $SLURMD_NODENAME = n3 ] && busy=2.5
for step in 1 2 3 4 5; do muster heartbeat --step $step --busy $busy; done; exec sleep 600`)
	id := s.submit(`echo "attempt $MUSTER_ATTEMPT: $SLURM_JOB_NODELIST."; srun `+rank, "-N3", "--requeue")
	other := s.submit("sleep 600")
	s.awaitShown("show job "+id, "median node: n3 (rank 1) by 24 %")

	for args, remedy := range map[string]string{"n5 --reason slow": "name some of n[2-4]", "n3": "needs --reason"} {
		if answer := s.Run(s.Dir, "muster", strings.Fields("replace --job "+id+" "+args)...); answer.Code == 0 || !strings.Contains(answer.Stderr, remedy) {
			t.Errorf("%s: %+v", args, answer)
		}
	}
	s.Must(s.Dir, "muster", "replace", "--job", id, "n3", "--reason", "slow")
	s.Dev("kill", s.Leader())
	s.awaitShown("show job "+id, "node n3 was reported: slow; the job has not left it yet")
	s.Must(s.Dir, "scancel", other)
	s.awaitOutput(id, "attempt 2: n[2,5,4].")
	s.awaitShown("postmortem "+id, "attempt 1 of 2: replacement", "n3 (rank 1) by 24 %")
	s.awaitShown("nodes show n3", "node n3 was reported: slow")
	s.Eventually(patience, "n3 is checked, and not drained", func() bool {
		return strings.Contains(s.read("checked"), "n3") && s.Must(s.Dir, "sinfo", "-hn", "n3", "-o", "%T") == "idle"
	})
	if answer := s.Run(s.Dir, "muster", "replace", "--job", id, "n4", "--reason", "slow"); !strings.Contains(answer.Stderr, "cannot exclude n4 from job 1") {
		t.Errorf("a job was allowed to exclude too many nodes: %+v", answer)
	}
}

func TestReportedNodesLeaveAJobWithGroupsOneGroupAtATime(t *testing.T) {
	t.Parallel()
	s := startSite(t, "8")
	s.configure(func(c *apiv1.Configuration) { c.Settings.ProgressAfterS = 2 })
	id := s.submit("srun "+s.Script("member", member), "-N4", "--group-size=1")
	first := s.awaitStarts(id, 1, 1, 1, 1)
	s.Must(s.Dir, "muster", "replace", "--job", id, first[1].node, first[2].node, "--reason", "slow")
	s.awaitStarts(id, 1, 2, 2, 1)
	changes := s.membership(1).GetChanges()
	if len(changes) != 2 || changes[1].Time.AsTime().Before(changes[0].RestartTime.AsTime()) {
		t.Errorf("two groups were stopped at once: %v", changes)
	}
	s.Must(s.Dir, "srun", "--jobid", id, "--overlap", "-N1", "-n1", "muster", "replace", "--now", first[3].node, "--reason", "hangs")
	s.awaitStarts(id, 1, 2, 2, 2)
	s.awaitShown("postmortem "+id, "did not fail", "was reported: hangs; replaced by n8, and its group restarted after")
	s.awaitShown("goodput "+id, "replacing")
}

func TestSimultaneousReportsAreAcceptedAsFarAsTheJobStillFits(t *testing.T) {
	t.Parallel()
	s := startSite(t, "8") // Jobs exclude n1.
	id := s.submit("srun "+s.Script("member", member), "-N4", "--group-size=1")
	var accepted atomic.Int32
	var reports sync.WaitGroup
	for _, start := range s.awaitStarts(id, 1, 1, 1, 1) {
		reports.Go(func() {
			if answer := s.Run(s.Dir, "muster", "replace", "--job", id, start.node, "--reason", "slow"); answer.Code == 0 {
				accepted.Add(1)
			} else if !strings.Contains(answer.Stderr, "needs 4 whole nodes") {
				t.Errorf("%s: %+v", start.node, answer)
			}
		})
	}
	if reports.Wait(); accepted.Load() != 3 {
		t.Errorf("%d reports were accepted; the job can do without 3 nodes", accepted.Load())
	}
}

func TestAReportMovesOnlyOneElementOfAnArray(t *testing.T) {
	t.Parallel()
	s := startSite(t, "3")
	id := s.Must(s.Dir, "sbatch", "--parsable", "-a1-2", "-xn1", "--mem=1G", "--requeue", "--wrap", "sleep 600")
	await := func(want string) {
		s.Eventually(patience, want, func() bool { return s.Must(s.Dir, "squeue", "-hr", "-SK", "-o", "%K %T %N %x") == want })
	}
	await("1 RUNNING n2 n1\n2 RUNNING n2 n1")
	s.Must(s.Dir, "muster", "replace", "n2", "--job", id+"_2", "--reason", "slow", "--now")
	await("1 RUNNING n2 n1\n2 RUNNING n3 n[1-2]")
}

func TestPairChecksBlameOnlyTheNodeThatIsSlowWithAGoodPartnerToo(t *testing.T) {
	t.Parallel()
	s := startSite(t, "8")
	s.Script("pair", `#!/bin/sh
[ -n "$MASTER_ADDR" ] && [ "$SLURM_GPUS_ON_NODE" = 8 ] || exit 9
case " $(scontrol show hostnames | xargs) " in *" n4 "*) echo seconds=3;; *" n8 "*) echo no link >&2; exit 1;; *) echo seconds=1.5;; esac`)
	answer := s.Run(s.Dir, "muster", "doctor", "--deep", "--nodes", "n[2-8]", "--pairs", "./pair", "--drain")
	for _, want := range []string{"n[2-3,5-7]: within 20 % of the median pair's 1.5 s", "n4: with n5 it took 3 s instead of 1.5 s, and with n2", "no link"} {
		if answer.Code != 1 || !strings.Contains(answer.Stdout, want) {
			t.Errorf("%q is missing: %+v", want, answer)
		}
	}
	if drained, left := s.Must(s.Dir, "sinfo", "-ht", "drain", "-o", "%N"), s.Must(s.Dir, "squeue", "-h"); drained != "n[4,8]" || left != "" {
		t.Errorf("%s are drained, and these jobs are left: %s", drained, left)
	}
	if answer := s.Run(s.Dir, "muster", "doctor", "--deep", "--nodes", "n[2-3,5-6]", "--pairs", "./typo", "--drain"); !strings.Contains(answer.Stdout, "no node is blamed") {
		t.Errorf("a wrong command: %+v", answer)
	}
}

func TestAJobIsFlaggedAndCancelledOnlyIfAllItsGPUsAreIdle(t *testing.T) {
	probe, faults := filepath.Join(cluster.Bin(t), "muster-gpu"), filepath.Join(t.TempDir(), "faults.json")
	if output, _ := exec.Command(probe, "inventory", "--mock", "dgxh100").Output(); !strings.Contains(string(output), "GPU-") {
		t.Skip("NVML's mock needs a C compiler")
	}
	if err := os.WriteFile(faults, []byte(`{"gpus": {"0": {"utilization_percent": 88}}}`), 0o644); err != nil {
		t.Fatal(err)
	}
	t.Setenv("MUSTER_GPU_PROBE", probe+" --mock dgxh100:%n --interval 1s --mock-faults "+faults)
	s := startSite(t, "2", "--gpus", "0")
	s.Eventually(patience, "n2 has its GPUs", func() bool { return strings.Contains(s.Must(s.Dir, "sinfo", "-hn", "n2", "-o", "%G"), "gpu") })
	s.configure(func(c *apiv1.Configuration) { c.Settings.IdleGpus = &apiv1.IdleGpuPolicy{FlagAfterS: 1} })
	submit := func(options ...string) string {
		id := s.Must(s.Dir, "sbatch", append(options, "--parsable", "-wn2", "--mem=1G", "--wrap", "sleep 600")...)
		s.WaitState(patience, id, "RUNNING")
		return id
	}
	partlyBusy, idle, withoutGPUs := submit("-G4"), submit("-G4"), submit()
	s.awaitShown("show job "+idle, "all GPUs have been idle since")
	s.configure(func(c *apiv1.Configuration) { c.Settings.IdleGpus.CancelAfterS = 2 })
	s.awaitShown("show job "+idle, "CANCELLED", "cancelled because all its GPUs were idle for")
	for _, id := range []string{partlyBusy, withoutGPUs} {
		if shown := s.Must(s.Dir, "muster", "show", "job", id); !strings.Contains(shown, "RUNNING") || strings.Contains(shown, "idle") {
			t.Error(shown)
		}
	}
}
