package upgrade

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/fsm/level"
)

// earlyExit logs a step until it is told to finish, and then exits with 0 far from its total. Its handler
// saves a restart the grace period.
const earlyExit = `#!/bin/bash
trap exit TERM
echo $PPID >>$SLURM_JOB_NAME.supervisors
for ((step = 1; ; step++)); do
	echo "step $step/100000 loss 2.5"
	[ -e $SLURM_JOB_NAME.finish -o -e finish ] && exit
	sleep 0.5
done
`

func TestJobsFromBeforePoliciesAreSafeOrToldAfterTheUpgrade(t *testing.T) {
	s := newSite(t)
	s.nodes = s.nodes[:1]
	old, current := s.addRelease(releaseAt(t, level.UpgradedJobs-1).Build(t)), s.addRelease(cluster.Bin(t))
	s.start(old)
	s.await(old, "muster cluster upgrade check c1 && sinfo -hN -t idle | grep n1")
	s.write("train", earlyExit)
	s.write("deepspeed", earlyExit)
	short := s.must(old, "sbatch --parsable --auto-resume -J short -o short.out --wrap 'srun ./train'")
	launched := s.must(old, "sbatch --parsable --auto-resume -J launched -o launched.out --wrap 'srun ./deepspeed'")
	s.await(old, "grep 'step 3/' short.out && grep 'step 3/' launched.out")

	s.raiseOffline(old, current)

	t.Log("a job has the new limit for a standstill, and its owner can change it")
	s.must(current, "muster policy show "+short+" | grep 'Limits .*standstill=9m confirmed-standstill=210s'")
	s.must(current, "muster policy set "+launched+" standstill=20m")

	t.Log("the owner of a job that needs a new supervisor is told, and the command gives it one")
	s.await(old, "grep 'muster: warning: .*DeepSpeed' launched.out")
	warning := s.must(old, "muster show job "+launched+" | grep '^Warning .*DeepSpeed'")
	_, remedy, _ := strings.Cut(warning, "run: ")
	// It compares with the release whose commands run it.
	const hasOwnSupervisor = `[ /proc/$(tail -1 launched.supervisors)/exe -ef "$(which muster-supervisor)" ]`
	s.must(old, hasOwnSupervisor)
	s.must(old, remedy)
	s.await(current, hasOwnSupervisor)
	s.must(current, "! muster show job "+launched+" | grep DeepSpeed && ! grep DeepSpeed short.out")

	t.Log("the old command, which knows no policy, keeps it")
	s.must(old, "muster restart "+launched+" --stalled-tries=7")
	s.await(current, "muster policy show "+launched+" | grep 'Limits .*standstill=20m .*stalled-tries=7'")

	t.Log("an attempt from before the upgrade is reported if it ends short of its total")
	s.write("short.finish", "")
	s.await(old, "sacct -nX -j "+short+" -o state | grep COMPLETED")
	s.must(current, "muster show job "+short+" | grep '^Warning .*unfinished-run' && [ $(wc -l <short.supervisors) = 1 ]")
	s.await(current, "scancel "+launched+"; ! squeue -h | grep .")
}
