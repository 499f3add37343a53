package joboptions

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

const siteSetup = `
printf '#!/bin/sh\ntee %s/hook.json | grep -q forbidden && exit 1; exit 0\n' $PWD >hook
printf '#!/bin/sh\nenv | grep ^MUSTER_OPTION | sort >%s/prolog-$SLURM_JOB_ID\n' $PWD >prolog
chmod +x hook prolog
declare_options() {
	muster apply -f - <<<"settings: {submit_hook: $PWD/hook, prolog: $PWD/prolog, job_options: [$1]}"
}
all='{name: gpu-mode, choices: [shared, alone], help: how GPUs are set up}, {name: scratch-gb, type: integer, help: local space},
	{name: profiling, type: flag, help: allow counters}, {name: project, help: who pays}'
declare_options "$all" >/dev/null
show() { echo 'env | grep ^MUSTER_OPTION | sort | cut -c15-'; }
`

func TestASitesOwnOptionsReachTheHookThePrologAndTheTasks(t *testing.T) {
	c := cluster.Up(t, "--controllers=1", "--nodes=2")
	for _, test := range []struct{ name, script, want string }{
		{"sbatch and its steps", `
			printf '#!/bin/sh\n#SBATCH --gpu-mode shared --scratch-gb=10\n#SBATCH --profiling\n%s\nsrun --scratch-gb 5 printenv MUSTER_OPTION_SCRATCH_GB MUSTER_OPTION_GPU_MODE\n' "$(show)" >job
			job=$(MUSTER_OPTION_FORGED=1 sbatch --parsable -W -o out --gpu-mode=alone --project='$(touch x); "a b"' job)
			cat out; cut -c15- prolog-$job | cmp - <(head -n 4 out); tr -d ' \n' <hook.json | grep -o '{"name":"scratch-gb","value":"10"}'; [ ! -e x ]`,
			`^GPU_MODE=alone\nPROFILING=1\nPROJECT=\$\(touch x\); "a b"\nSCRATCH_GB=10\n5\nalone\n\{.*\}$`},
		{"srun and salloc", `
			srun -Q --profiling sh -c "$(show)"; salloc -Q --project p srun sh -c "$(show)"; srun -Q --project=h -n1 sh -c "$(show)" : -n1 sh -c "$(show)"`,
			`^PROFILING=1\nPROJECT=p\nPROJECT=h\nPROJECT=h$`},
		{"muster's own commands", `
			muster run --profiling --project p sh -c "$(show)" 2>/dev/null
			job=$(muster submit --parsable --scratch-gb 7 --hold --project 'a JobState=X' --wrap true)
			muster show job $job | grep '^Site options'; scontrol show job $job | grep SiteOptions
			muster submit --profiling --projec=x --wrap true || echo exit $?`,
			`^PROFILING=1\nPROJECT=p\nSite options:? +project="a JobState=X",scratch-gb=7\n` +
				` +SiteOptions=project="a JobState\\x3dX",scratch-gb=7\nmuster: unknown flag: --projec.*\nexit 2$`},
		{"the help", `srun --help | grep -e gpu-mode -e scratch-gb`, `--gpu-mode=shared\|alone +\(this site's own\) how GPUs are set up\n +--scratch-gb=N`},
		{"wrong values", `
			for option in --gpu-mode=both --scratch-gb=010 --profiling=1 --projec=x --project=forbidden; do sbatch $option --wrap true || echo exit $?; done
			salloc -Q srun --scratch-gb=x true || true`,
			`(?s)one of shared, alone.*exit 1.*whole number.*exit 1.*doesn't allow.*exit 255.*unrecognized option '--projec=x'.*exit 255.*exit 1.*whole number`},
		{"a job outlives the declaration", `
			job=$(sbatch --parsable -H -o kept --project=old --wrap "$(show)")
			declare_options '{name: other, help: h}' >/dev/null; scontrol update JobId=$job TimeLimit=5; scontrol release $job; await 'grep . kept'; cat kept`,
			`^PROJECT=old$`},
		{"wrong declarations", `for option in '{name: prof, help: h}' '{name: A_b, help: h}' '{name: xy}'; do declare_options "$option" || true; done`,
			`(?s)abbreviates one.*cannot name a job option.*needs one line of help`},
	} {
		t.Run(test.name, func(t *testing.T) {
			shell := exec.CommandContext(t.Context(), "timeout", "60", "bash", "-c", helpers+siteSetup+test.script)
			shell.Dir, shell.Env = c.Dir, c.Env
			got, err := shell.CombinedOutput()
			if err != nil || !regexp.MustCompile(test.want).MatchString(strings.TrimSpace(string(got))) {
				t.Errorf("want %s, got %v:\n%s", test.want, err, got)
			}
		})
	}
}
