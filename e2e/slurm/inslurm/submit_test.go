//go:build integration

package inslurm

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/muster-bench/slurmpeer"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

const siteScript = `#!/bin/bash
#SBATCH -p gpu -N1 --gres=gpu:2 --export=NONE --hold --array=7 -o element-%3a.log
srun -p gpu -C h100 -x n99 --gres=gpu:h100_80gb:1,nvme:100 --mpi=cray_shasta --image=x echo "element $SLURM_ARRAY_TASK_ID got $1"
sbatch -N9 --wrap true
sbatch --test-only -p gpu -A physics -q long --reservation=ours -L scratch -C h100 --wrap true && echo accepted
`

func (s *site) expectRefusal(script, pattern string) {
	s.t.Helper()
	output, err := s.try(researcher, script)
	if err == nil {
		s.t.Errorf("%s succeeded", script)
	}
	s.expect(output, pattern)
}

func TestSubmitRefusesEarlyAndRunsAScriptWithTheSitesNames(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	s := startSite(t, slurmpeer.Config{Nodes: 2, Settings: "PartitionName=short Nodes=ALL MaxTime=5 MaxNodes=1\n"})
	s.copyPrograms()
	s.write("site.sbatch", siteScript)
	s.expectRefusal("muster start --submit --spares=2 site.sbatch", `Slurm refuses.*\n.*--nodes=3`)
	s.expectRefusal("muster start -p short -t 60 --submit site.sbatch", "time limit")
	s.expectRefusal("muster start --submit -p short --spares=1 site.sbatch", "Slurm refuses")
	s.expectRefusal("muster start --submit --dir . site.sbatch", "has other files")
	s.expect(s.run("muster start --submit --dry-run --spares=1 site.sbatch"), `^sbatch .*--nodes=2 `, "warning: the script calls sbatch")
	s.run(`[ ! -e site.muster ]; [ -z "$(squeue -h)" ]`)

	job := s.run(`muster start --submit --parsable --spares=1 site.sbatch 'two $words' 2>/dev/null`)
	s.expectRefusal("muster start --submit site.sbatch", "job "+job+" already has")
	s.run("scontrol release " + job)
	s.await("cat muster-*.out; scontrol -o show job "+job, "JobState=COMPLETED")
	s.expect(s.run("cat element-007.log; ls site.muster/7"), `^element 7 got two \$words$`, "must fit the present", "^accepted$", "^run.json$")
}

func TestHeavyASubmittedRunContinuesWithoutRequeueingUntilItIsCancelledOrAtItsBound(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	s := startSite(t, slurmpeer.Config{Nodes: 1, Settings: "ProctrackType=proctrack/pgid\n"})
	s.copyPrograms()
	s.write("long.sbatch", "#!/bin/sh\n#SBATCH -t 1\necho training with $SETTING\nmuster notice --wait\nexit 1\n")
	first := s.run("SETTING=mine muster start --submit --parsable --no-requeue --max-allocations=2 long.sbatch")
	second := s.awaitOutput(first, `continues as the Slurm job (\d+)`)[1]
	s.expect(s.awaitExit(second, "75"), "training with mine", "reached --max-allocations=2")

	job := s.run("muster start --submit --parsable --dir requeued long.sbatch")
	s.startRequeued(job)
	s.awaitOutput(job, "(?s)queueing allocation 2.*training with")
	s.run("scancel " + job)
	s.await("scontrol -o show job "+job, "JobState=CANCELLED")
	s.run(`[ -z "$(squeue -h)" ]`)
}

// startRequeued gives a job time to finish, and spares it the two minutes that Slurm waits after a requeue.
func (s *site) startRequeued(job string) {
	s.t.Helper()
	s.await("scontrol -o show job "+job, "Restarts=1")
	s.await("scontrol -o show job "+job, "JobState=PENDING")
	s.runAs(root, "scontrol update TimeLimit=60 StartTime=now+5 JobId="+job)
}

const trainerScript = `#!/bin/bash -l
#SBATCH --job-name=train --partition=gpu --nodes=1 --cpus-per-task=2 --gpus-per-node=1 --time=60
module purge
module use ~/modules
module load pytorch
export OMP_NUM_THREADS=1 PROBE_DIR=$PWD PROBE_STEP_SECONDS=0 PROBE_SLOW_STEP_SECONDS=4
srun python ~/train_trainer.py
`

func TestHeavyASubmittedTrainerLosesANodeCrossesATimeLimitAndEndsWithTheRightWeights(t *testing.T) {
	python := cluster.Python(t, "pytorch", true)
	if _, err := os.Stat("/etc/profile.d/modules.sh"); err != nil {
		t.Skip("install environment-modules")
	}
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	s := startSite(t, slurmpeer.Config{Nodes: 4, Accounting: true})
	s.copyPrograms()
	for _, path := range cluster.Files(t, "../../training/programs/testdata/*.py") {
		text, err := os.ReadFile(path)
		must(t, err)
		s.write(filepath.Base(path), string(text))
	}
	s.run("mkdir modules undisturbed; touch stop-25 stop-35; printf 'slow down' >order-35")
	// As at many sites, the module puts Slurm's own commands first.
	slurmDir := filepath.Dir(s.run("command -v srun"))
	s.write("modules/pytorch", fmt.Sprintf("#%%Module\nprepend-path PATH %s:%s\n", filepath.Dir(python), slurmDir))
	s.write("train.sbatch", trainerScript)
	undisturbed := s.run("sbatch --parsable -w n4 -D undisturbed -o ~/slurm-%j.out train.sbatch")

	job := s.run("muster start --submit --parsable --spares=2 --checkpoint-dir=out train.sbatch")
	s.await("cat record", "^step 25$")
	s.awaitExit(undisturbed, "0")
	node := s.run("muster attach train.muster squeue -h -o %N")
	must(t, s.slurm.KillNode(node))
	s.await("cat record", "^step 35$")
	s.runAs(root, "scontrol update EndTime=now+100 JobId="+job)
	s.runAs(root, "scontrol update State=DOWN Reason=dead NodeName="+node) // Slurm itself would take minutes.
	s.startRequeued(job)
	s.awaitExit(job, "0")

	record := s.run("cat record")
	s.expect(record, "^step 25\nstart\nstep 21$", s.await("cat undisturbed/record", "^weights [0-9a-f]+$")[0])
	// Only the steps between the last save and the node's death are repeated.
	if strings.Count(record, "start") != 3 || strings.Count(record, "step") != 85 {
		t.Errorf("want 3 starts and 85 steps:\n%s", record)
	}
}

func TestHeavySparesLeaveTheScriptItsOwnSize(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	s := startSite(t, slurmpeer.Config{Nodes: 3})
	s.copyPrograms()
	s.write("size.sbatch", "#!/bin/sh\necho nodes $SLURM_JOB_NUM_NODES tasks $(srun hostname | wc -l) gpus $SLURM_GPUS_ON_NODE\n")
	for i, c := range []struct{ command, want string }{
		{"muster start --submit --parsable --dir $DIR --spares=1 -N2 -n6 -G4 size.sbatch", "nodes 2 tasks 6 gpus 2"},
		{"muster start --submit --parsable --dir $DIR --spares=1 -N2 -n4 -G4 --gpus-per-task=1 size.sbatch", "nodes 2 tasks 4 gpus 2"},
		{"muster start --submit --parsable --dir $DIR --spares=1 -N2 -G4 --ntasks-per-gpu=2 size.sbatch", "nodes 2 tasks 8 gpus 2"},
		{"muster start --submit --parsable --dir $DIR -n10 --gres=gpu:1 size.sbatch", "nodes 2 tasks 10 gpus 1"},
		{`sbatch --parsable -N3 --gres=gpu:3 --wrap "muster start --spares=1 size.sbatch"`, "nodes 2 tasks 2 gpus 3"},
	} {
		s.expect(s.awaitExit(s.run(fmt.Sprintf("DIR=run%d; %s", i, c.command)), "0"), "^"+c.want+"$")
	}
}
