//go:build integration

package inslurm

import (
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/cmd/muster-bench/slurmpeer"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

func TestHeavyPyTorchSurvivesADeadControllerNodeAndTheTimeLimit(t *testing.T) {
	if exec.Command("/usr/bin/python3", "-c", "import torch").Run() != nil {
		t.Skip("install python3-torch")
	}
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	s := startSite(t, slurmpeer.Config{Nodes: 7, Accounting: true})
	s.unpackArchive()
	train := func(name, pace string) string {
		return s.run(fmt.Sprintf(`export EXAMPLES=%s/../share/doc/muster/examples/pytorch
			export TRAIN_ARGS='--dir %[2]s --steps 2000 --pace %[3]s --save-on-term'
			sbatch --parsable -N6 --ntasks-per-node=1 -c4 --gres=gpu:2 --time=8 --no-kill \
				--wrap "muster start --dir %[2]s.muster --spares=1 --ntasks-per-node=1 --checkpoint-dir=%[2]s $EXAMPLES/ddp.sbatch"`, s.binDir, name, pace))
	}
	first, began := train("run", "0.2"), time.Now()
	job := s.awaitOutput(first, `the script is job (\d+)`)[1]
	s.awaitOutput(first, `^step 60 loss`)
	s.expect(s.run("muster attach run.muster squeue -h -o '%i %T %N'"), `^`+job+` RUNNING n\[1-2\]$`)
	s.expect(s.run("muster attach run.muster muster cluster members"), `c2 .*127.0.1.2:`)
	must(t, s.slurm.KillNode("n2"))
	s.awaitOutput(first, `(?s)resumed at step \d+.*step \d+ loss`)
	s.runAs(root, "scontrol update NodeName=n2 State=DOWN Reason=dead") // Slurm itself would take minutes.
	s.awaitOutput(first, `(?s)Node failure on n2.*step \d+ loss`)

	s.run(fmt.Sprintf("scontrol update JobId=%s TimeLimit=%d", first, int((time.Since(began)+45*time.Second).Minutes())+1))
	s.awaitExit(first, "75")
	saved := s.awaitOutput(first, `saved step (\d+) on SIGTERM`)[1]
	s.expect(s.run("muster attach run.muster muster postmortem "+job), "read-only copy", "n2", "the Slurm allocation ends")
	s.expect(s.run("muster attach run.muster muster goodput "+job), `^Hardware failures +1$`, `^useful +0:[1-9]`)

	second, undisturbed := train("run", "0"), train("undisturbed", "0")
	s.expect(s.run("sleep 3; squeue -h -o %T:%N"), `RUNNING:n\[1,3-7\]\nRUNNING:n\[1,3-7\]`)
	s.awaitExit(undisturbed, "0")
	end := s.awaitOutput(undisturbed, `^step 2000 loss .*\naccuracy .*`)[0]
	s.expect(s.awaitExit(second, "0"), "resumed at step "+saved+"$", end)
}

const probe = `#!/bin/bash
#SBATCH --nodes=2 --ntasks-per-node=1 --gpus-per-node=1
#SBATCH --partition=gpu --account=physics --qos=long --constraint=h100 --exclude=n99 --reservation=ours
echo "job $SLURM_JOB_ID on $SLURM_JOB_NUM_NODES nodes in $SLURM_JOB_PARTITION with $*"
srun bash -c 'echo "task $SLURM_PROCID has GPU $CUDA_VISIBLE_DEVICES"'
sinfo -h -o 'nodes=%D cpus=%c memory=%m gres=%G'
env | grep -E '^(SLURM|SBATCH)' | grep -E '=(5002|peer|outer|n\[1-3\])$'
srun setsid -f env -i sh -c 'trap "" TERM HUP; exec sleep 86399' </dev/null &>/dev/null
/usr/bin/env "$(type -ap squeue | grep -v muster | head -n 1)" &>/dev/null || echo "Slurm is out of reach"
exit 3
`

func TestAScriptSeesOnlyMusterAndItsShareAndLeavesNothing(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	s := startSite(t, slurmpeer.Config{Nodes: 3})
	s.copyPrograms()
	s.write("probe.sbatch", probe)
	s.runAs(stranger, "sbatch -N3 --ntasks-per-node=1 --gres=gpu:2 -o /dev/null --wrap 'sleep 600'")
	// The allocation goes on after muster start, so Slurm kills nothing that is left.
	job := s.run(`sbatch --parsable -J outer -N3 --ntasks-per-node=3 --gres=gpu:2 --no-kill \
		--wrap 'muster start --auto-resume=0 probe.sbatch one "two words"; echo "exit $?"; sleep 600'`)
	s.awaitOutput(job, "^exit ")
	output := s.run("cat slurm-" + job + ".out")
	s.expect(output, `^job 5002001 on 2 nodes in main with one two words$`, `^task 0 has GPU 2$`, `^task 1 has GPU 2$`,
		`^nodes=3 cpus=3 memory=3300 gres=gpu:2\nSlurm is out of reach\nexit 3$`)
	if left := s.run(`find $TMPDIR -mindepth 1 -type d; pgrep -af "^(` + s.binDir + `|sleep 86399)" || true`); left != "" {
		t.Errorf("left behind:\n%s", left)
	}

	job = s.run(`sbatch --parsable -N3 --no-kill --wrap 'muster start & until [ -e kill ]; do sleep 0.1; done; kill -KILL $!; sleep 600'`)
	s.awaitOutput(job, "the cluster runs")
	s.run("touch kill")
	s.await(`pgrep -cf "^`+s.binDir+`"`, "^0$")
}

const saver = `#!/bin/bash
#SBATCH --nodes=2
echo "version 1 from step ${MUSTER_CHECKPOINT_STEP:-0}"
muster notice --wait
sleep 2
step=$((${MUSTER_CHECKPOINT_STEP:-0} + 100))
mkdir -p saved/$step && echo weights >saved/$step/state && muster checkpoint commit saved/$step --step $step
`

func TestOnlyItsOwnerReachesAClusterAndAPreemptedRunContinues(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	s := startSite(t, slurmpeer.Config{Nodes: 4, Accounting: true, Settings: "ProctrackType=proctrack/pgid\nPreemptType=preempt/partition_prio\nPreemptMode=CANCEL\n" +
		"PartitionName=urgent Nodes=ALL PriorityTier=9\n"})
	s.copyPrograms()
	s.write("save.sbatch", saver)
	const submit = "sbatch --parsable -N3 --exclusive --time=30 --no-kill --wrap 'muster start save.sbatch; echo exit $?'"
	first := s.run(submit)
	s.awaitOutput(first, "version 1 from step 0")
	s.expect(s.awaitExit(s.run("sbatch --parsable --wrap 'muster start save.sbatch'"), "1"), "give (each|this) run its own --dir")

	link := s.run("muster attach save.muster muster console 2>/dev/null")
	s.expect(s.run("curl -sk -o /dev/null -w '%{http_code}' '"+link+"'"), "^(200|303)$")
	socket := strings.Fields(s.run("ls $TMPDIR/*/*/agent.sock"))[0]
	for _, script := range []string{"muster attach save.muster squeue", "muster --socket " + socket + " --timeout 1s jobs", "cat save.muster/ca/*"} {
		if output, err := s.try(stranger, script); err == nil || !strings.Contains(strings.ToLower(output), "permission denied") {
			t.Errorf("another user ran %s: %v\n%s", script, err, output)
		}
	}
	s.run(`sed -i 's/version 1/version 2/' save.sbatch; muster attach save.muster muster restart 5001001 --script save.sbatch`)
	s.awaitOutput(first, "version 2 from step 100")

	s.runAs(stranger, "sbatch -p urgent -N4 --exclusive -o /dev/null --wrap true")
	s.awaitOutput(first, `(?s)will be stopped in [34]\d s.*^exit 75$`) // Slurm 24.11 records no code for a preempted job.
	if output, err := s.try(researcher, "muster attach save.muster sbatch --wrap true"); err == nil {
		t.Errorf("the copy took a job: %s", output)
	}
	second := s.run(submit)
	s.awaitOutput(second, "(?s)job 5001001 again.*version 2 from step 200")
}

func TestTheRunOutlivesTheOuterScriptsNodeAndTheAllocationThenEnds(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	s := startSite(t, slurmpeer.Config{Nodes: 4, Accounting: true})
	s.copyPrograms()
	s.write("wait.sbatch", "#!/bin/sh\n#SBATCH -N2\necho on $SLURM_JOB_NODELIST\nuntil [ -e finish ]; do sleep 0.2; done\necho done\n")
	job := s.run("sbatch --parsable -N4 --no-kill --wrap 'muster start wait.sbatch'")
	s.awaitOutput(job, `^on n\[1-2\]`)
	must(t, s.slurm.KillNode("n1"))
	const output = "cat wait.muster/job-5001001.out"
	s.await(output, `^on n\[3,2\]`)
	s.runAs(root, "scontrol update NodeName=n1 State=DOWN Reason=dead")
	s.expect(s.run("sleep 7; squeue -h -o %T:%N; muster attach wait.muster squeue -h -o %T; touch finish"), `RUNNING:n\[2-4\]\nRUNNING`)
	s.await("scontrol -o show job "+job, "JobState=CANCELLED")
	s.expect(s.run(output), "^done$")
	s.awaitOutput(job, "n2 takes over")

	// Two nodes lose the majority with the first one.
	s.run("rm finish")
	job = s.run("sbatch --parsable -N2 --no-kill --wrap 'muster start --dir small wait.sbatch'")
	s.awaitOutput(job, `^on n\[2-3\]`)
	must(t, s.slurm.KillNode("n2"))
	s.runAs(root, "scontrol update NodeName=n2 State=DOWN Reason=dead")
	s.await("scontrol -o show job "+job, "Restarts=1")
}

func TestAClusterWithoutAScriptKeepsItsQueueForTheNextAllocation(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	s := startSite(t, slurmpeer.Config{Nodes: 2})
	s.copyPrograms()
	s.write("session", "srun -N2 hostname </dev/null\nsbatch --hold -o held.out --wrap 'echo ran on $SLURMD_NODENAME'\nexit 4\n")
	output, _ := s.try(researcher, `SHELL=/bin/sh script -qec 'salloc -N2 --no-kill muster start' /dev/null <session || echo "exit $?"`)
	s.expect(output, `n1\r`, `n2\r`, "Submitted batch job 5001002", "^exit 4$")
	s.awaitOutput(s.run("sbatch --parsable -w n2 --mem=0 --wrap 'muster start'"), "the cluster runs")
	if size, err := strconv.Atoi(s.run("muster attach cluster.muster sinfo -ho %m")); err != nil || size > 16000 {
		t.Errorf("the node offers %d MiB, of Slurm's 16000: %v", size, err)
	}
	s.run("muster attach cluster.muster scontrol release 5001002")
	s.await("cat held.out", "ran on n2")
}

// The times are only reported. MUSTER_CAMPAIGN adds 64 nodes.
func TestAScriptStartsOnEveryNodeAndItsStartIsTimed(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	sizes := []int{6}
	if cluster.Campaign() {
		sizes = append(sizes, 64)
	}
	s := startSite(t, slurmpeer.Config{Nodes: sizes[len(sizes)-1]})
	s.copyPrograms()
	s.write("first.sbatch", "#!/bin/sh\necho took $(($(date +%s%3N) - BEGAN))\necho nodes $(srun hostname | sort -u | wc -l)\n")
	for _, nodes := range sizes {
		for _, kind := range []string{"new", "continued"} {
			job := s.run(fmt.Sprintf(`sbatch --parsable -N%d --wrap 'BEGAN=$(date +%%s%%3N) muster start --dir run%[1]d -N%[1]d first.sbatch'`, nodes))
			s.expect(s.awaitExit(job, "0"), "^nodes "+strconv.Itoa(nodes)+"$")
			t.Logf("a %s cluster of %d nodes: %s ms to the first line", kind, nodes, s.awaitOutput(job, `took (\d+)`)[1])
		}
	}
}
