//go:build integration

package inslurm

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/muster-bench/slurmpeer"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

func (s *site) expectCount(output, text string, count int) {
	s.t.Helper()
	if got := strings.Count(output, text); got != count {
		s.t.Errorf("%q is there %d times, not %d:\n%s", text, got, count, output)
	}
}

// chainLink submits its successor and an evaluation whenever it starts, and saves under its job id.
const chainLink = `#!/bin/bash
#SBATCH --job-name=chain --time=600 --signal=B:USR2@25
[ ! -e trained ] || { echo "a successor finds nothing to do"; exit; }
sbatch -d singleton $0
sbatch -d afterok:$SLURM_JOB_ID -J evaluate --wrap 'sleep 3; echo evaluated >>evaluations'
sbatch -d afternotok:$SLURM_JOB_ID -J rescue --wrap true
echo "version 1 is job $SLURM_JOB_ID, restart ${SLURM_RESTART_COUNT:-0}, with $((SLURM_JOB_END_TIME - $(date +%s))) s"
[ ! -e saved-$SLURM_JOB_ID ] || { sleep 5; touch trained; exit; }
trap 'echo "signal with $((SLURM_JOB_END_TIME - $(date +%s))) s"; sleep 13; touch saved-$SLURM_JOB_ID; exit' USR2
sleep 600 & wait
`

func TestHeavyAJobKeepsItsIDAndItsFollowUpsAcrossATimeLimit(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	s := startSite(t, slurmpeer.Config{Nodes: 2})
	s.copyPrograms()
	s.write("chain.sbatch", chainLink)
	first := s.awaitExit(s.run("sbatch --parsable -t1 --wrap 'muster start --notice=15s chain.sbatch'"), "75")
	s.expect(first, `version 1 is job 5001001, restart 0, with [3-6]\d s`, `^signal with (2[5-9]|3\d) s`)
	s.expectCount(first, "repair or resume", 0)

	s.run("sed -i 's/version 1/version 2/; s/time=600/time=1/' chain.sbatch")
	second := s.awaitExit(s.run("sbatch --parsable -N2 -t10 --wrap 'muster start chain.sbatch'"), "0")
	s.expect(second, `version 2 is job 5001001, restart 1, with (5\d|60)\d s`, "no recorded checkpoint", `left in the queue .*rescue`)
	s.expectCount(second, "version 1", 0)
	s.expectCount(second, "a successor finds nothing to do", 1)
	s.expectCount(s.run("cat evaluations"), "evaluated", 1)
}

func TestHeavyANoticeContinuesOnlyTheWorkThatItHasInterrupted(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	s := startSite(t, slurmpeer.Config{Nodes: 2})
	s.copyPrograms()
	const handler = `python3 -c 'import signal, sys; signal.signal(signal.SIGTERM, lambda *_: sys.exit()); signal.pause()'`
	start := func(name, script string) string {
		s.write(name, "#!/bin/bash\n"+script+"\n")
		return s.run("sbatch --parsable -t1 --wrap 'muster start " + name + "'")
	}
	const chain = `#SBATCH --signal=B:USR1@15
echo "link ${1:-1}" >>links
trap 'sbatch $0 2; exit' USR1
[ "$1" ] || { sleep 600 & wait; }`
	finishes := start("finishes", "until grep -qs 'get their notice' slurm-5001.out; do sleep 1; done; sleep 2")
	waits := start("waits", "sbatch --wait --wrap true")
	for _, job := range []string{start("step", "srun "+handler), start("bare", handler), start("chain", chain)} {
		s.awaitExit(job, "75")
	}
	s.awaitExit(finishes, "0")
	s.awaitOutput(waits, "as sbatch --wait does")
	s.awaitExit(start("chain", chain), "0")
	s.expect(s.run("cat links"), `\Alink 1\nlink 2\z`)
}

func TestHeavyAnAllocationWithTooFewNodesSaysSoAndEnds(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	s := startSite(t, slurmpeer.Config{Nodes: 3})
	s.copyPrograms()
	s.write("wait.sbatch", "#!/bin/sh\n#SBATCH -N3 --no-requeue\necho training\nsleep 600\n")
	resumed := s.run("sbatch --parsable -N3 --no-kill --wrap 'muster start wait.sbatch'")
	once := s.run("sbatch --parsable -N3 --no-kill --wrap 'muster start --dir=once --auto-resume=0 wait.sbatch'")
	s.awaitOutput(resumed, "^training")
	s.awaitOutput(once, "^training")
	must(t, s.slurm.KillNode("n3"))
	s.awaitOutput(resumed, "no job runs: .*node n3")
	s.expect(s.run("squeue -h -o %T -j "+resumed), "RUNNING") // The node may come back.
	s.runAs(root, "scontrol update NodeName=n3 State=DOWN Reason=dead")
	s.expect(s.awaitExit(resumed, "75"), "Slurm has removed n3, and too few nodes are left")
	s.expect(s.awaitExit(once, "75"), "too few nodes") // Its job needs the proof that n3 is dead.
}

const trapper = `#!/bin/bash
#SBATCH -N2
trap : TERM
srun bash -c 'trap "echo got USR1" USR1; trap "sleep 2; echo saved; exit" TERM; echo ready; while :; do sleep 1 & wait; done'
`

func TestHeavyScancelSignalsTheTasksAndEndsARunWithoutLitter(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	s := startSite(t, slurmpeer.Config{Nodes: 2, Settings: "ProctrackType=proctrack/pgid\n"})
	s.copyPrograms()
	s.write("trap.sbatch", trapper)
	for _, outer := range []string{"muster start trap.sbatch; exit", "trap : TERM; muster start trap.sbatch; echo exit $?"} {
		job := s.run("sbatch --parsable -N2 -t30 --wrap '" + outer + "'")
		s.awaitOutput(job, `(?s)the script is job 5001001.*ready\nready`)
		s.run("scancel -s USR1 " + job)
		s.awaitOutput(job, `(?s)got USR1.*got USR1`)
		s.run("scancel " + job)
		s.await("scontrol -o show job "+job, "JobState=CANCELLED")
		output := s.run("cat slurm-" + job + ".out")
		s.expect(output, "^saved$")
		s.expectCount(output, "exit 75", 0)
		s.expectCount(s.run("find $TMPDIR -mindepth 1 -type d"), "muster-", 0)
		s.expectCount(s.run("ls trap.muster/logs/"+job+"-*/n*"), ".agent.log", 2)
	}
	s.expectCount(s.run("cat trap.muster/job-5001001.out"), "got USR1", 4)
}

func TestHeavyAHeldScriptIsExplainedAndAsksForNoOtherAllocation(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	s := startSite(t, slurmpeer.Config{Nodes: 1})
	s.copyPrograms()
	s.write("fail.sbatch", "#!/bin/sh\nsrun false\n")
	job := s.run("sbatch --parsable -t3 --wrap 'muster start --notice=20s --stalled-tries=2 fail.sbatch'")
	s.awaitOutput(job, "no job runs: .*the cluster has no other node")
	s.awaitOutput(job, "no job runs: .*held.*muster attach .* muster restart 5001001 --script")
	output := s.awaitExit(job, "1")
	s.expect(output, "another allocation would not help")
	s.expectCount(output, "other nodes", 0)
	s.expectCount(output, "takes its place", 0)
}
