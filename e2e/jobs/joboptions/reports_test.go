package joboptions

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

func TestReportsNameThePartitionTheHeldJobAndTheNodesEvents(t *testing.T) {
	c := cluster.Up(t, "--controllers=1", "--nodes=2", "--links=1",
		"--reboot-program=muster dev mend $SLURM_NODE_NAME; muster dev reboot $SLURM_NODE_NAME")
	for _, test := range []struct{ name, script, want string }{
		{"usage by partition", `
			scontrol create PartitionName=debug Nodes=n2
			srun -Q -w n1 sleep 1 & srun -Q -w n1 sleep 1 & srun -Q -p debug sleep 1; wait
			usage() { muster usage --from 2020-01 --csv "$@" | cut -d, -f3,4; }
			usage --by partition; usage -p debug | tail -n 1
			for only in partitions=main nodes=n2 jobs=1,2 gid=$(id -g) gid=54321; do
				echo $(sreport -nP job sizesbyaccount end=tomorrow printjobcount $only | cut -d'|' -f3).
			done`,
			`^partition,jobs\ndebug,1\nmain,2\n\w*,1\n2.\n1.\n2.\n3.\n\.$`},
		{"a held trial", `
			sweep=$(submit --array=1-3 --begin=now+1hour --wrap true)
			best=$(submit -d afterany:$sweep --wrap true); last=$(submit -d afterok:$best --wrap true)
			other=$(submit --array=1 -d aftercorr:$sweep --wrap true)
			muster why $best; scontrol hold ${sweep}_2; muster why $best; muster why $last; muster why ${other}_1; muster why ${sweep}_2`,
			`^[^;\n]*\n(.*; job \d+_2 is held\. .*\n){2}[^;\n]*aftercorr[^;\n]*\n.*held`},
		{"events", `
			scontrol update node=n2 state=drain reason='Bad fan'; scontrol update node=n2 state=resume
			scontrol update node=n1 state=drain reason=disk
			sacctmgr -P show event
			for only in nodes=n[2-3] states=drain states=down condflags=open reason=FAN end=now-1hour user=nobody maxcpus=1 all_time; do
				echo $(sacctmgr -nP list events where "$only" format=node,start | cut -c-2).
			done
			scontrol update node=n1 state=resume; sacctmgr show event event=cluster || true`,
			`^Cluster\|NodeName\|TimeStart\|TimeEnd\|State\|Reason\|User\ndev\|n2(\|[-\dT:]{19}){2}\|DRAIN\|Bad fan\|\S+\(\d+\)\n` +
				`dev\|n1\|.*\|Unknown\|DRAIN\|disk\|.*\nn2.\nn1.\n.\nn1.\nn2.\n.\n.\n.\nn2 n1.\n.*muster audit`},
		{"a repair by a reboot", `
			muster apply -f - <<<'settings: {repairs: [{faults: [link], after_s: 0, actions: [{kind: reboot}]}]}' >/dev/null
			muster dev break n2 --link 0 >/dev/null; await 'muster failures | grep "after reboot"'
			muster nodes show n2 | grep -o 'n2-boot-.'; sacctmgr -nP show event reason=mlx5 format=node,state`,
			`(?s)^n2-boot-2\n.*n2\|DOWN`},
	} {
		t.Run(test.name, func(t *testing.T) {
			shell := exec.CommandContext(t.Context(), "timeout", "120", "bash", "-c", helpers+test.script)
			shell.Dir, shell.Env = c.Dir, c.Env
			got, err := shell.CombinedOutput()
			if err != nil || !regexp.MustCompile(test.want).MatchString(strings.TrimSpace(string(got))) {
				t.Errorf("want %s, got %v:\n%s", test.want, err, got)
			}
		})
	}
}
