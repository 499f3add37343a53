package srun

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
)

func TestAnArbitraryDistributionInAnyCaseReplacesTheShapeOfTheJob(t *testing.T) {
	hosts := filepath.Join(t.TempDir(), "hosts")
	if err := os.WriteFile(hosts, []byte("n2\nn1\nn1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, word := range []string{"arbitrary", "Arbitrary"} {
		synctest.Test(t, func(t *testing.T) {
			c := quick(t)
			if got := try(t, c, append([]string{"SLURM_NTASKS=2", "SLURM_HOSTFILE=" + hosts}, inside...), "-m", word, "x"); got.Code != 0 {
				t.Fatalf("%s: %+v", word, got)
			}
			if ask := c.Created[0].GetSpec().GetResources(); ask.GetNtasks() != 3 {
				t.Errorf("%s asks for %v", word, ask)
			}
		})
	}
}
