package personal

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/internal/slurm/outer"
)

func writeScript(t *testing.T, directives string) {
	t.Chdir(t.TempDir())
	t.Setenv(outer.Variable, "uenv= scratch")
	if err := os.WriteFile("s", []byte("#!/bin/sh\n#SBATCH "+directives+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestTheOuterRequestIsTheScriptsPlusItsSpares(t *testing.T) {
	usual := strings.Fields("--job-name=s --requeue --no-kill --export=ALL --open-mode=append --output=slurm-%j.out")
	for _, c := range []struct{ directives, line, want string }{
		{"-N64 -p gpu -A Lab -t 60", "--spares=2 -t 90", "--account=Lab --nodes=66 --partition=gpu --time=90"},
		{"-N4-8 -n16 --spares=25%", "", "--nodes=5-10 --ntasks-per-node=4"},
		{"-N2 -n16 -G H100:16", "--spares=1", "--gpus=H100:24 --gpus-per-node=H100:8 --nodes=3 --ntasks=24 --ntasks-per-node=8"},
		{"-n16 --ntasks-per-node=8 --gpus-per-task=1", "--spares=1", "--gpus-per-task=1 --nodes=3 --ntasks=24 --ntasks-per-node=8"},
		{"-N8 --segment=4", "--spares=1", "--nodes=12 --segment=4"},
		{"-w n[1-2]", "--spares=1", "--nodelist=n[1-2] --nodes=3"},
		{"--no-requeue --exclusive", "--spares=1", "--exclusive --nodes=2 --no-requeue"},
		{"--gres=gpu:h100_80gb:4,nvme:100G --image=a --uenv b --scratch", "", "--gres=gpu:h100_80gb:4,nvme:100G --image=a --scratch --uenv=b"},
		{"--container-image=./x.sqsh --signal=USR1@90 --export=NONE --checkpoint-dir=out -o log", "", "--output=muster-%j.out"},
		{"-H -d afterok:7 -n4", "", "--ntasks=4"},
		{"-n16", "--spares=1", "error: add --nodes"},
		{"-N1\n#SBATCH hetjob\n#SBATCH -N2", "", "error: heterogeneous"},
		{"--sparse=2", "", "error: unrecognized option"},
		{"--hang-timeout=soon", "", "error: hang-timeout"},
	} {
		writeScript(t, c.directives)
		job, err := planOuterJob(Options{Sbatch: append(strings.Fields(c.line), "s")}, SubmitOptions{})
		if cause, isRefused := strings.CutPrefix(c.want, "error: "); isRefused || err != nil {
			if err == nil || !strings.Contains(err.Error(), cause) {
				t.Errorf("%s: got the error %v, want %s", c.directives, err, c.want)
			}
			continue
		}
		words := slices.DeleteFunc(job.Sbatch[:len(job.Sbatch)-1], func(word string) bool { return slices.Contains(usual, word) })
		if got := strings.Join(words, " "); got != c.want {
			t.Errorf("%s: got %s, want %s", c.directives, got, c.want)
		}
	}
}

func TestVariablesAndArgumentsReachTheAllocationAsText(t *testing.T) {
	writeScript(t, "-p debug")
	const text = "it's $(echo a) `echo b`;\n#SBATCH -N9"
	t.Setenv("SBATCH_PARTITION", "gpu")
	t.Setenv("SBATCH_SIGNAL", "USR1@90")
	job, err := planOuterJob(Options{Sbatch: []string{"s", text, ""}}, SubmitOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Contains(job.Sbatch, "--partition=gpu") || slices.Contains(job.Environ, "SBATCH_SIGNAL=USR1@90") {
		t.Errorf("Slurm should get the partition and not the signal: %q", job.Sbatch)
	}
	output, err := exec.Command("sh", "-c", "printf '<%s>' "+strings.TrimPrefix(job.Sbatch[len(job.Sbatch)-1], "--wrap=exec")).Output()
	if err != nil || !strings.HasSuffix(string(output), "<--signal=USR1@90><s><"+text+"><>") {
		t.Errorf("the allocation runs %s: %v", output, err)
	}
}

func TestAScriptWithoutANodeCountGetsTheAllocationLessItsSpares(t *testing.T) {
	for directives, want := range map[string]string{
		"--gpus-per-task=1": "--nodes=6", "--spares=2": "--nodes=4", "--spares=20%": "--nodes=5", "-n2": "--nodes=2", "-G3": "--nodes=3",
		"-N2": "", "-n8 --ntasks-per-node=4": "",
	} {
		writeScript(t, directives)
		spec, specErr := describeScript([]string{"s"})
		call, callErr := readSiteCall([]string{"s"}, nil)
		if specErr != nil || callErr != nil {
			t.Fatal(specErr, callErr)
		}
		if got := strings.Join(defaultNodeCount(call.Options, spec, 6), " "); got != want {
			t.Errorf("%s: got %q, want %q", directives, got, want)
		}
	}
}
