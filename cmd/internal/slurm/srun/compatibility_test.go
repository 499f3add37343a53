package srun

import (
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmtest"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestVariablesNameTheStreamsAndOutputDirectoriesAreCreated(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		pieces := []*nodev1.ReadOutputResponse{slurmtest.Out(0, 0, "out\n"), slurmtest.Err(0, 0, "err\n")}
		c := twoAgents(t, &slurmtest.Agent{Pieces: pieces, Exits: slurmtest.Ends(0, 1, 0, 0)}, &slurmtest.Agent{Exits: slurmtest.Ends(1, 1, 0, 0)})
		variables := []string{"SRUN_OUTPUT=" + dir + "/logs/%j/out", "SRUN_ERROR=" + dir + "/err", "SRUN_INPUT=/in.%t", "SLURM_REMOTE_CWD=/data"}
		if got := try(t, c, append(variables, inside...), "x"); got != (slurmtest.Outcome{}) {
			t.Fatalf("%+v", got)
		}
		for name, want := range map[string]string{"/logs/6/out": "out\n", "/err": "err\n"} {
			if got, err := os.ReadFile(dir + name); string(got) != want {
				t.Errorf("%s has %q, error %v", name, got, err)
			}
		}
		if spec := c.Created[0].GetSpec(); spec.GetStdinPath() != "/in.%t" || spec.GetWorkDir() != "/data" {
			t.Errorf("created %v", spec)
		}
	})
}

func TestVariablesChooseTheExitCodeOfSrunsOwnFailures(t *testing.T) {
	environ := append([]string{"SLURM_EXIT_ERROR=77", "SLURM_EXIT_IMMEDIATE=78"}, inside...)
	synctest.Test(t, func(t *testing.T) {
		if got := try(t, quick(t), environ, "--x11", "x"); got.Code != 77 {
			t.Errorf("refused option: %+v", got)
		}
		full := quick(t)
		holding(full)
		if got := try(t, full, environ, "-I0", "x"); got.Code != 78 {
			t.Errorf("busy nodes: %+v", got)
		}
		failing := twoAgents(t, &slurmtest.Agent{Exits: slurmtest.Ends(0, 1, 1, 0)}, &slurmtest.Agent{Exits: slurmtest.Ends(1, 1, 0, 0)})
		if got := try(t, failing, environ, "x"); got.Code != 1 {
			t.Errorf("failed task: %+v", got)
		}
	})
}

func TestVerboseNamesOptionsJobAndStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := try(t, quick(t), inside, "-v", "x")
		for _, want := range []string{"ntasks              : 2", "verbose             : 1", "jobid 6: nodes(2):`n[1-2]'", "launching StepId=6.0 on host n2, 1 tasks"} {
			if !strings.Contains(got.Stderr, "srun: "+want+"\n") {
				t.Errorf("%q is not in %+v", want, got)
			}
		}
	})
}

func TestAForwardedInterruptNamesTheStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, _, stderr := interruptible(t, []string{"-X", "x"}, func(signals chan<- os.Signal) {
			synctest.Wait()
			signals <- syscall.SIGINT
			synctest.Wait()
		})
		if !strings.Contains(stderr, "srun: sending Ctrl-C to StepId=6.0\n") {
			t.Errorf("%q", stderr)
		}
	})
}
