package recovery

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

func TestAProgramsFirstErrorIsShownAndDecidesWhatFollows(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "3")
	says := func(command string, texts ...string) {
		t.Helper()
		words := strings.Fields(command)
		got := strings.Join(strings.Fields(c.Must(c.Dir, words[0], words[1:]...)), " ")
		for _, text := range texts {
			if !strings.Contains(got, text) {
				t.Errorf("%s lacks %q:\n%s", command, text, got)
			}
		}
	}
	recorded, err := filepath.Abs("../../../node/watch/firsterror/testdata")
	if err != nil {
		t.Fatal(err)
	}
	replay := c.Script("replay", "#!/bin/sh\ncat "+recorded+"/torchrun-$1.txt >&2; exit 1\n")

	sbatch(c, "module", "srun "+replay+" import", "--auto-resume")
	sbatch(c, "piped", replay+" shape 2>&1 | grep -v loss; echo done", "--auto-resume")
	sbatch(c, "code", "[ $MUSTER_ATTEMPT = 2 ] && exit 1; srun "+replay+" exit", "--on-failure=exit=16:requeue")
	awaitOutcome(t, c, "module", "PENDING USER_CODE USER_CODE")
	says("muster postmortem 1", "user-code First error ModuleNotFoundError: No module named 'flash_attn'", "train.py:4")
	awaitOutcome(t, c, "piped", "FAILED USER_CODE USER_CODE")
	says("muster postmortem 2", "mat1 and mat2", "ends in an uncaught error")
	awaitOutcome(t, c, "code", "FAILED USER_CODE USER_CODE") // The file still has the first attempt's summary.
	checkNothingCharged(t, c, "n1", "n2", "n3")

	// The rank on the sound node fails first, and the script's file on that node has the lines of both.
	task := c.Script("task", `#!/bin/sh
case $SLURMD_NODENAME/$SLURM_JOB_NODELIST in
n2/*) echo 'RuntimeError: CUDA error: uncorrectable ECC error encountered' >&2; seq 40 >&2; touch printed; sleep 0.5; exit 1;;
*2*) until [ -e printed ]; do sleep 0.1; done; echo 'RuntimeError: Connection closed by peer' >&2; exit 1;;
esac
`)
	sbatch(c, "ecc", "srun "+task, "--requeue")
	awaitOutcome(t, c, "ecc", "COMPLETED HARDWARE -")
	says("muster postmortem 4", "hardware First error RuntimeError: CUDA error: uncorrectable ECC", "Written on n2;", "Blamed nodes n2")
	says("muster failures --by node", "n2", "output/ECC")

	c.Must(c.Dir, "muster", "nodes", "resume", "n2")
	c.Run(c.Dir, "sbatch", "--wait", "-J", "array", "--array=1-9", "--exclusive", "--wrap", task+" && sleep 0.6")
	if states := c.Must(c.Dir, "sacct", "-nX", "--name=array", "-o", "State,NodeList"); strings.Count(states, "FAILED") != 1 {
		t.Errorf("one task of the array should have failed:\n%s", states)
	}
	says("sinfo -h -n n2 -o %T", "idle")
}

func TestTheFirstErrorIsFoundInASharedLogOf16384Ranks(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "2")
	traceback := "Traceback (most recent call last):\n  File \"train.py\", line 4, in <module>\n" +
		strings.Repeat("  File \"/opt/"+strings.Repeat("deep/", 20)+"module.py\", line 1750, in forward\n", 19) +
		"RuntimeError: Connection closed by peer\n"
	crash := "RuntimeError: CUDA error: uncorrectable ECC error encountered\n" + strings.Repeat(traceback, 16383)
	if err := os.WriteFile(filepath.Join(c.Dir, "crash"), []byte(crash), 0o644); err != nil {
		t.Fatal(err)
	}
	// The second node has the fault. The first reads the log, and must not take the error for its own.
	task := c.Script("task", `#!/bin/sh
[ $MUSTER_ATTEMPT = 1 ] || exit 0
sleep 2
if [ $SLURM_PROCID = 1 ]; then cat crash >&2; touch $SLURM_JOB_ID.printed; fi
until [ -e $SLURM_JOB_ID.printed ]; do sleep 0.1; done
exit 1
`)
	appends := "srun sh -c '" + task + " >> shared.log 2>&1'"
	for i, job := range []struct{ script, option, outcome string }{
		{"cat crash; exit 1", "--no-requeue", "FAILED USER_CODE"},
		{appends, "--no-requeue", "FAILED USER_CODE"},
		{appends, "--auto-resume", "COMPLETED USER_CODE -"},
	} {
		id := strconv.Itoa(i + 1)
		sbatch(c, "job"+id, job.script, job.option)
		awaitOutcome(t, c, "job"+id, job.outcome)
		got := c.Must(c.Dir, "muster", "postmortem", id)
		if !strings.Contains(got, "uncorrectable ECC") || strings.Contains(got, "Blamed") {
			t.Errorf("%+v:\n%s", job, got)
		}
	}
	sbatch(c, "flood", "cat crash crash crash crash crash crash; exit 1")
	awaitOutcome(t, c, "flood", "FAILED USER_CODE")
	if got := c.Must(c.Dir, "muster", "postmortem", "4"); strings.Contains(got, "First error") || !strings.Contains(got, "256 MiB") {
		t.Errorf("beyond the limit:\n%s", got)
	}
	checkNothingCharged(t, c, "n1", "n2")
}
