package srun

import (
	"testing"
	"testing/synctest"
)

func TestAnArbitraryDistributionInAnyCaseReplacesTheShapeOfTheJob(t *testing.T) {
	for _, word := range []string{"arbitrary", "Arbitrary"} {
		synctest.Test(t, func(t *testing.T) {
			c := quick(t)
			if got := try(t, c, append([]string{"SLURM_NTASKS=2"}, inside...), "-m", word, "-w", "n2,n1,n1", "x"); got.Code != 0 {
				t.Fatalf("%s: %+v", word, got)
			}
			if ask := c.Created[0].GetSpec().GetResources(); ask.GetNtasks() != 3 {
				t.Errorf("%s asks for %v", word, ask)
			}
		})
	}
}
