package srun

import (
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmtest"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// createStep runs srun in a job with further variables, and returns its request and what it said.
func createStep(t *testing.T, variables, words string) (request *apiv1.CreateStepRequest, stderr string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := quick(t)
		got := try(t, c, slices.Concat(inside, strings.Fields(variables)), strings.Fields(words)...)
		if got.Code != 0 {
			t.Fatalf("%s: %+v", words, got)
		}
		request, stderr = c.Created[0], got.Stderr
	})
	return request, stderr
}

func TestFilesOfEachTaskHaveLabels(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := twoAgents(t,
			&slurmtest.Agent{Pieces: []*nodev1.ReadOutputResponse{slurmtest.Out(0, 0, "a\n"), slurmtest.Err(0, 0, "oops\n")}, Exits: slurmtest.Ends(0, 1, 0, 0)},
			&slurmtest.Agent{Pieces: []*nodev1.ReadOutputResponse{slurmtest.Out(1, 0, "b")}, Exits: slurmtest.Ends(1, 1, 0, 0)})
		if got := try(t, c, inside, "-l", "-o", dir+"/out.%t", "-e", dir+"/err.%N.%n", "x"); got.Code != 0 || got.Stdout+got.Stderr != "" {
			t.Errorf("%+v", got)
		}
	})
	for name, want := range map[string]string{"out.0": "0: a\n", "out.1": "1: b\n", "err.n1.0": "0: oops\n", "err.n2.1": ""} {
		if text, err := os.ReadFile(dir + "/" + name); err != nil || string(text) != want {
			t.Errorf("%s: %q, %v", name, text, err)
		}
	}
}

func TestPackIsLeftToTheControllers(t *testing.T) {
	for words, want := range map[string]bool{"-m pack -n5 x": true, "-m block:cyclic,Pack -n4 x": true, "-m nopack -n4 x": false} {
		if request, stderr := createStep(t, "", words); request.GetSpec().GetResources().GetPackTasks() != want || stderr != "" {
			t.Errorf("%s: %v; %s", words, request, stderr)
		}
	}
}

func TestStepGresIsTheDefaultOfSteps(t *testing.T) {
	for words, want := range map[string]uint32{"x": 2, "--gres=gpu:3 x": 3} {
		request, _ := createStep(t, "SLURM_GRES=gpu:4 SLURM_STEP_GRES=gpu:2", words)
		if got := request.GetSpec().GetResources().GetGpusPerNode(); got != want {
			t.Errorf("%s: %d GPUs, want %d", words, got, want)
		}
	}
}

func TestPreserveEnvAsksTheNodesToKeepTheCallersCounts(t *testing.T) {
	for words, want := range map[string]bool{"-E -n1 x": true, "-n1 x": false} {
		request, _ := createStep(t, "", words)
		if got := strings.Contains(string(request.GetEnvironment()), preserveVariable+"="); got != want {
			t.Errorf("%s: %t, want %t", words, got, want)
		}
	}
}
