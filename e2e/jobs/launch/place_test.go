package launch

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// Nodes n1 and n2 are block b1, n3 and n4 block b2, each at a switch of its own; the names are features.
func TestJobsRunOnTheNodesThatTheyAskFor(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "4", "--topology", "2x1")
	on := func(want string, words ...string) {
		t.Helper()
		out := c.Run(c.Dir, "srun", append(words, "sh", "-c", "echo $SLURMD_NODENAME")...)
		nodes := strings.Fields(out.Stdout)
		slices.Sort(nodes)
		if got := strings.Join(nodes, " "); out.Code != 0 || got != want {
			t.Errorf("srun %v ran on %q, want %q; exit %d, %s", words, got, want, out.Code, out.Stderr)
		}
		c.Eventually(30*time.Second, "its nodes are free again", func() bool { return c.Must(c.Dir, "squeue", "-h", "-n", "sh") == "" })
	}
	on("n3 n4", "-N2", "--constraint=b2")
	busy := strings.TrimSpace(c.Must(c.Dir, "sbatch", "--parsable", "--exclusive", "-w", "n1", "--wrap", "sleep 600"))
	c.WaitState(30*time.Second, busy, "RUNNING")
	on("n3 n4", "-N2", "--segment=2")
	on("n3 n4", "-N2", "--switches=1")
	on("n3 n4", "--gpus=16", "--segment=2")
	on("n3 n3 n4", "-n3", "--gpus=16", "-C", "b2")
	on("n2 n2", "-n2", "--ntasks-per-node=1000", "-C", "b1")
	on("n2 n3", "-N2", "--contiguous", "-w", "n2")
	if out := c.Run(c.Dir, "srun", "-N3", "--segment=3", "true"); out.Code == 0 || !strings.Contains(out.Stderr, "each 3 of them in one block") {
		t.Errorf("three nodes in a block of two: exit %d, %s", out.Code, out.Stderr)
	}
	if out := c.Run(c.Dir, "srun", "--constraint=nosuch", "true"); out.Code == 0 || !strings.Contains(out.Stderr, "no node has the feature nosuch; there are b1, b2, s1, s2") {
		t.Errorf("an unknown feature: exit %d, %s", out.Code, out.Stderr)
	}
	if text := c.Must(c.Dir, "scontrol", "show", "topology", "b2"); !strings.Contains(text, "BlockName=b2 BlockIndex=1 Nodes=n[3-4]") {
		t.Errorf("topology: %s", text)
	}

	// A heterogeneous job: a node of b1 and both of b2.
	c.Must(c.Dir, "sbatch", "-W", "-o", "het.out", "-n1", "-C", "b1", ":", "-N2", "-C", "b2", "--wrap",
		"echo \"size $SLURM_HET_SIZE $SLURM_JOB_NODELIST_HET_GROUP_1\"; squeue -h -t R -o 'id %i %N'; srun --het-group=0,1 -l sh -c 'echo $SLURMD_NODENAME'")
	text, err := os.ReadFile(filepath.Join(c.Dir, "het.out"))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"size 2 n[3-4]\n", "+0 n2\n", "+1 n[3-4]\n", "0: n2\n", "1: n3\n", "2: n4\n"} {
		if !strings.Contains(string(text), want) {
			t.Errorf("the job wrote %q, without %q", text, want)
		}
	}
	c.Must(c.Dir, "scancel", busy)
}

func TestSeveralProgramsEndTheirJobThoughSrunIsKilled(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "2")
	prolog := c.Script("prolog", "#!/bin/sh\necho $PPID > srun.pid\n")
	if out := c.Run(c.Dir, "srun", "--prolog", prolog, "-n1", "true", ":", "-n1", "sh", "-c", "kill -KILL $(cat srun.pid); exit 3"); out.Code == 3 {
		t.Fatalf("srun was not killed: %+v", out)
	}
	c.WaitState(time.Minute, "1+1", "FAILED")
	if _, exit := c.JobState("1+1"); exit != "3:0" {
		t.Errorf("exit %s", exit)
	}
}

// What is taken runs on an idle cluster; the rest is refused with the reason.
func TestNoJobIsTakenThatCanNeverStart(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "4", "--topology", "2x1")
	try := func(cases map[string]string) {
		for words, refusal := range cases {
			out := c.Run(c.Dir, "sbatch", strings.Fields("--parsable -t5 "+words+" --wrap=true")...)
			if (out.Code != 0) != (refusal != "") || !strings.Contains(out.Stderr, refusal) {
				t.Errorf("%s: exit %d, %s", words, out.Code, out.Stderr)
			} else if refusal == "" {
				c.WaitState(30*time.Second, strings.TrimSpace(out.Stdout), "COMPLETED")
			}
		}
	}
	try(map[string]string{
		"-N2-4 --spares=1": "", "--spares=1 -N1 : -N1": "no spare nodes",
		"-G24 --spares=1": "", "-n130 --spares=10%": "", "-n2 -G9 --spares=2": "", "-G16 -C [b1|b2]": "",
		"-G32 --spares=1": "spare", "-G12 --gpus-per-node=8": "matches no allowed node count", "-G24 -C [b1|b2]": "at most 2 of them together",
		"-n2 -G9 --spares=3": "with its 2 tasks and 9 GPUs on 2 nodes", "-G17 : -G9": "partition main", "-n3 -G17 --contiguous -x n3": "on 3 nodes",
	})
	c.Must(c.Dir, "scontrol", "create", "reservation", "ReservationName=m", "StartTime=now", "Duration=60", "Flags=MAINT,IGNORE_JOBS", "Nodes=n[3-4]",
		"Users="+strings.Fields(c.Must(c.Dir, "sacct", "-nXP", "-o", "user"))[0])
	try(map[string]string{"--reservation=m -G16": "", "--reservation=m -G24": "reservation m in partition main has 16 GPUs", "--reservation=m -C b1": "within reservation m"})
}

func TestCPUsAreCoresForWhoUsesOneThreadOfEach(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "2", "--cpus", "16", "--threads-per-core", "2")
	say := " " + c.Script("say", "#!/bin/sh\n[ $SLURM_PROCID != 0 ] || echo $SLURM_CPUS_PER_TASK $SLURM_CPUS_ON_NODE $SLURM_CPU_BIND_LIST\n")
	run := func(line string) cluster.Outcome {
		words := strings.Fields(line)
		return c.Run(c.Dir, words[0], words[1:]...)
	}
	for _, test := range []struct{ job, step, want string }{
		{"-n2 -c2", "", "2 4 0x3,0xc"},
		{"-n2 -c2 --hint=nomultithread", "", "2 8 0x5,0x50"},
		{"-n2 -c2 --threads-per-core=1 --export=NONE", "--exact -n1", "2 4 0x5"},
		{"-n2 -c2 --hint=nomultithread", "--hint=multithread -c4", "4 8 0xf,0xf0"},
		{"-n2 -c2 --hint=nomultithread --exclusive", "", "2 8 0x5,0x50"},
		{"-c1", "--hint=nomultithread", "1 1 0x1"},
		{"-c2 : -c2 --hint=nomultithread", "--het-group=1", "2 4 0x5"},
		{"-c2 --hint=nomultithread : -c2", "--het-group=1", "2 2 0x3"},
	} {
		if got := batch(t, c, test.job, "srun "+test.step+say); got != test.want+"\n" {
			t.Errorf("sbatch %s, srun %s: %q, want %q", test.job, test.step, got, test.want)
		}
	}
	for _, line := range []string{"srun -c2 --hint=nomultithread", "salloc -c2 --hint=nomultithread srun", "salloc -c1 : -c2 --hint=nomultithread srun --het-group=1"} {
		idle(c)
		if out := run(line + say); out.Stdout != "2 4 0x5\n" {
			t.Errorf("%s: %+v", line, out)
		}
	}
	for line, refusal := range map[string]string{
		"sbatch -c9 --hint=nomultithread --wrap=true": "asks for 9 cores per node; the largest node in partition main has 8",
		"salloc -c4 srun --hint=nomultithread true":   "no capacity for a task of 4 cores",
	} {
		if out := run(line); out.Code == 0 || !strings.Contains(out.Stderr, refusal) {
			t.Errorf("%s: %+v", line, out)
		}
	}
}
