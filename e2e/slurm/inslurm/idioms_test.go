//go:build integration

package inslurm

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/muster-bench/slurmpeer"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// reportTask stands in for a training program. docs/user/inside-slurm-environment.md lists what it must leave out.
const reportTask = `#!/bin/sh
echo "$* rank=$SLURM_PROCID/$SLURM_NTASKS local=$SLURM_LOCALID node=$SLURMD_NODENAME:$SLURM_NODEID/$SLURM_NNODES" \
	"gpus=$CUDA_VISIBLE_DEVICES/$SLURM_GPUS_ON_NODE cpus=$SLURM_CPUS_PER_TASK/$SLURM_CPUS_ON_NODE array=$SLURM_ARRAY_TASK_ID" \
	"site=$LOCAL_SCRATCH,$SLURM_TMPDIR,${SLURM_STEP_ID:+$SLINGSHOT_VNIS},$FI_PROVIDER profile=$PMIX_MCA_gds,$SLURM_SITE own=$RUN" \
	"memory=$SLURM_MEM_PER_CPU" >>tasks
`

// taskProlog stands in for a site's plugins too. Only steps get the fabric's credentials.
const taskProlog = `#!/bin/sh
echo export LOCAL_SCRATCH=/scratch/$SLURMD_NODENAME
echo export SLURM_TMPDIR=/local/$SLURMD_NODENAME
echo export FI_PROVIDER=cxi
[ -z "$SLURM_STEP_NODELIST" ] || echo export SLINGSHOT_VNIS=vni-$SLURMD_NODENAME
`

// siteModules takes BASH_ENV as Lmod does, and has a module for Slurm that sets PATH and SLURM_CONF.
const siteModules = `cat >.profile <<END
export BASH_ENV=$HOME/.profile PMIX_MCA_gds=hash SLURM_SITE=north
module() {
	case \$1 in
	purge) PATH=/usr/bin:/bin ;;
	load) export PATH=$(dirname $(type -p srun)):\$PATH SLURM_CONF=$SLURM_CONF ;;
	esac
}
END`

type idiom struct {
	name, shell, options, body string
	// tasks is the number of reports.
	tasks int
}

// The first quickIdioms run in CI.
const quickIdioms = 2

var idioms = []idiom{
	{name: "login-shell", shell: "/bin/bash -l", options: "-N2 --exclusive --ntasks-per-node=4 --gpus-per-task=1", tasks: 8,
		body: "module purge; module load slurm\nexec srun ./report"},
	{name: "uneven-gpus", options: "-N2 -n7 --gpus-per-task=1", tasks: 7, body: "srun ./report"},
	{name: "torchrun", options: "-N2 --ntasks-per-node=1 --gpus-per-node=4 -c8", tasks: 3,
		body: "./report script\nsrun -c $SLURM_CPUS_PER_TASK ./report --nnodes=$SLURM_NNODES --nproc-per-node=$SLURM_GPUS_ON_NODE"},
	{name: "task-per-gpu", options: "-N2 --ntasks-per-node=4 --gres=gpu:4 -c2", tasks: 8,
		body: "export SRUN_CPUS_PER_TASK=$SLURM_CPUS_PER_TASK\nsrun ./report"},
	{name: "total-gpus", options: "-N2 --gpus=8 --ntasks-per-node=4", tasks: 8, body: "srun --gpus-per-node=4 ./report"},
	{name: "typed-gres", options: "-N2 --ntasks-per-node=2 --gres=gpu:h100:2 -p gpu", tasks: 4, body: "srun ./report"},
	{name: "hostnames", options: "-N2 --ntasks-per-node=1 --gres=gpu:4 --exclusive", tasks: 2,
		body: "export RUN=$(scontrol show hostnames $SLURM_JOB_NODELIST | head -n1)\n" +
			"srun --wait=60 --kill-on-bad-exit=1 --jobid $SLURM_JOB_ID bash -c './report --machine_rank=$SLURM_PROCID'"},
	{name: "cpu-masks", options: "-N2 --ntasks-per-node=2 --gpus-per-node=4 -p whole", tasks: 4,
		body: "srun --cpu-bind=mask_cpu:0x0e,0xe0 bash -c './report ${SLURM_CPU_BIND_LIST//0x}'"},
	{name: "default-cpus", options: "--gres=gpu:2 -p percpu", tasks: 2, body: "./report script\nsrun ./report"},
	{name: "array", options: "-N2 --array=3,5%1 --gpus-per-node=1", tasks: 4, body: "srun ./report $SLURM_ARRAY_TASK_MAX"},
	{name: "export-none", shell: "/bin/bash -l", options: "-N2 --gpus-per-node=1 --export=NONE", tasks: 2,
		body: "unset SLURM_EXPORT_ENV\n. ./.profile; module load slurm\nRUN=a srun ./report"},
	{name: "export-list", options: "-N2 --gpus-per-node=2 --export=ALL,RUN=a", tasks: 4,
		body: "srun ./report all\nsrun --export=RUN=b ./report some"},
	{name: "ray", options: "-N2 --ntasks-per-node=1 --gpus-per-task=2", tasks: 2,
		body: "for node in $(scontrol show hostnames); do srun -N1 -n1 -w $node ./report & done; wait"},
	{name: "launcher", options: "-N2 --gpus-per-node=4", tasks: 4,
		body: "main() {\nmodule purge; module load slurm\ntimeout 90 srun ./report timeout\n" +
			`python3 -c 'import subprocess; subprocess.run(["srun", "./report"], check=True)'` + "\n}\nmain"},
	{name: "full-path", options: "-N2 --gpus-per-node=1", tasks: 2, body: "$SITE_SRUN ./report & wait $!"},
	{name: "posix:shell", shell: "/bin/sh -l", options: "-N2 --gpus-per-node=1", tasks: 2, body: "module load slurm\nsrun ./report"},
	{name: "gpu-map", options: "-N2 --ntasks-per-node=4 --gpus-per-node=4", tasks: 8, body: "srun --gpu-bind=map_gpu:3,2,1,0 ./report"},
	{name: "some-gpus", options: "-N2 --exclusive --gres=gpu:2", tasks: 3, body: "./report script\nsrun ./report"},
	{name: "tasks-only", options: "-n16 --mem-per-cpu=100", tasks: 16, body: "srun -m cyclic ./report"},
}

func TestTasksGetWhatSlurmGivesThem(t *testing.T) { compareIdioms(t, idioms[:quickIdioms]) }

func TestHeavyTasksOfEveryIdiomGetWhatSlurmGivesThem(t *testing.T) { compareIdioms(t, idioms) }

func compareIdioms(t *testing.T, idioms []idiom) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	dir, err := os.MkdirTemp("", "prolog") // Other users cannot enter t.TempDir.
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	prolog := filepath.Join(dir, "prolog")
	must(t, errors.Join(os.Chmod(dir, 0o755), os.WriteFile(prolog, []byte(taskProlog), 0o755)))
	s := startSite(t, slurmpeer.Config{Nodes: 2, Settings: "DefMemPerCPU=200\nTaskProlog=" + prolog + "\n" +
		"PartitionName=whole Nodes=ALL OverSubscribe=EXCLUSIVE\nPartitionName=percpu Nodes=ALL DefCpuPerGPU=2\n"})
	s.copyPrograms()
	s.write("report", reportTask)
	s.run(siteModules)
	for _, i := range idioms {
		script := i.name + ".sbatch"
		s.write(script, fmt.Sprintf("#!%s\n#SBATCH %s\n%s\n", cmp.Or(i.shell, "/bin/bash"), i.options, i.body))
		want, got := s.collectReports("sbatch "+script), s.collectReports("muster start --submit --auto-resume=0 "+script)
		if got != want || strings.Count(want, " local=") != i.tasks {
			t.Errorf("%s, of %d tasks, under Slurm:\n%s\nunder Muster:\n%s\n%s", i.name, i.tasks, want, got, s.run("cat *.out"))
		}
		s.run("rm -f *.out")
	}
}

// collectReports submits from a login shell. NVIDIA's mock library gives the nodes' GPUs UUIDs, as a driver does.
func (s *site) collectReports(submit string) string {
	s.run(`. ./.profile; : >tasks; export SITE_SRUN=$(type -p srun) MUSTER_GPU_PROBE="$(type -p muster-gpu) --mock dgxh100:%n"; ` + submit)
	s.await("squeue -h | wc -l", "^0$")
	return s.run("sort tasks")
}
