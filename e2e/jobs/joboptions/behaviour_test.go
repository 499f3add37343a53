package joboptions

import (
	"bytes"
	"os/exec"
	"regexp"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// helpers are for every script below. A script fails at its first error.
const helpers = `set -eu
await() { for _ in $(seq 300); do eval "$1" >/dev/null 2>&1 && return; sleep 0.1; done; echo "never: $1"; exit 1; }
submit() { sbatch --parsable -o /dev/null "$@"; }
at() { date -d "$1" +%FT%T; }
`

func TestRarerCommandsBehaveAsInSlurm(t *testing.T) {
	c := cluster.Up(t, "--controllers=1", "--nodes=4", "--topology=2x2", "--kill-grace=3s")
	for _, test := range []struct{ name, script, want string }{
		{"a job without a limit runs in a reservation", `
			scontrol create reservation=demo users=$(id -un) nodes=n1 starttime=now duration=10
			srun --reservation=demo echo ran
			scontrol show ReservationName=demo | head -n 1; scontrol show PartitionName=main | head -n 1; scontrol show NodeName=n1 | head -n 1
			await 'scontrol delete reservation=demo'`,
			`ran\nReservationName=demo .*\nPartitionName=main\nNodeName=n1 `},
		{"sacct lists jobs from when they are eligible", `
			job=$(submit -J later --hold --wrap true)
			echo "$(sacct -nX --name later | wc -l) $(sacct -nX -s PD --name later | wc -l) $(sacct -nX -j $job | wc -l)"; scancel $job`,
			`^0 0 1$`},
		{"a window of sacct includes both of its ends", `
			job=$(submit -W -J once --wrap 'sleep 2'); read -r start end < <(sacct -nX -j $job -o start,end); sleep 1
			count() { sacct -nX --name once "$@" | wc -l; }
			echo $(count -E $end) $(count -S $end) $(count -s CD -S $start -E $end) $(count -s CD -S $end -E now)
			echo $(count -s R -S $start) $(count -s R -S $(at '-1 hour'))`,
			`^1 1 1 1\n1 0$`},
		{"the job of an srun shrinks", `
			srun -J shrinks -w n1,n2 sh -c 'touch on-$SLURMD_NODENAME; until [ -e shrunk ]; do sleep 0.1; done; echo finished $SLURMD_NODENAME' 2>/dev/null &
			await 'ls on-n1 on-n2'; scontrol update JobId=$(squeue -hn shrinks -o %i) NodeList=n1 >/dev/null
			await '[ $(sinfo -hn n2 -o %t) = idle ]'; touch shrunk; wait`,
			`^finished n1$`},
		{"salloc prints a notification", `
			salloc sh -c 'scontrol notify $SLURM_JOB_ID save your work; for _ in $(seq 300); do grep -q work notified && break; sleep 0.1; done' 2>notified
			grep work notified`,
			`^salloc: save your work$`},
		{"an overcommitted step has the job's tasks", `salloc -Q -N3 srun -O -w n2 printenv SLURMD_NODENAME`, `^n2\nn2\nn2$`},
		{"priorities follow the tiers of partitions", `
			scontrol create PartitionName=a Nodes=ALL PriorityT=1; scontrol create PartitionName=b Nodes=ALL PriorityTier=2
			job=$(submit -p a,b --begin=now+1hour --wrap true)
			squeue -h -j $job --priority --sort=p -o %P; scontrol update PartitionName=a PriorityT=3 AllowAccount=lab 2>/dev/null
			squeue -h -j $job --priority --sort=p -o %P; scancel $job; scontrol show partition a | grep -o AllowAccounts=lab`,
			`^a\nb\nb\na\nAllowAccounts=lab$`},
		{"a finished job is annotated", `
			job=$(submit -W --wrap true); sacctmgr -i modify job jobid=$job set Comment=diverged DerivedExitCode=9
			sacct -nXP -j $job -o State,Comment,DerivedExitCode`,
			`^COMPLETED\|diverged\|9:0$`},
		{"the script runs on a node with its features", `
			sbatch -QW -N4 -C 'b1|b2' --batch=b2 -o batch.out --wrap 'echo $SLURMD_NODENAME; srun printenv SLURMD_NODENAME | sort | xargs'; cat batch.out`,
			`n3\nn1 n2 n3 n4$`},
		{"impossible requests are refused", `
			! sbatch -a 1-4 -n1 : -n2 --wrap true; ! sbatch -N2 -C '[b1*2&b2*1]' --wrap true`,
			`(?s)cannot be an array.*Requested node configuration is not available`},
		{"a cancelled job is cancelled while it ends", `
			job=$(submit --wrap 'trap "" TERM; touch trapped; sleep 60'); await 'ls trapped'; scancel $job
			SLURM_JSON=compact squeue --json=v0.0.44 -j $job | grep -oE '"job_state":[^]]*|"step_id":"entire"' | sort; scancel -i $job <<<y || true`,
			`^"job_state":\["CANCELLED","COMPLETING"\n"step_id":"entire"\nscancel: error: .*already completing`},
		{"the segment options of 25.11 are accepted", `srun -N4 --segment=2 --spread-segments --consolidate-segments true; srun --help | grep -c pyxis`,
			`ignored: .*\n1$`},
	} {
		t.Run(test.name, func(t *testing.T) {
			shell := exec.CommandContext(t.Context(), "timeout", "60", "bash", "-c", helpers+test.script)
			shell.Dir, shell.Env = c.Dir, c.Env
			got, err := shell.CombinedOutput()
			if err != nil || !regexp.MustCompile(test.want).Match(bytes.TrimSpace(got)) {
				t.Errorf("want %s, got %v:\n%s", test.want, err, got)
			}
		})
	}
}
