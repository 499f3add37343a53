package sattach

import (
	"testing"
	"testing/synctest"

	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmtest"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestLinesStayWholeUnlessTheStepHasATerminal(t *testing.T) {
	for hasTerminal, want := range map[bool]string{false: "other\none\n", true: "onother\ne\n"} {
		synctest.Test(t, func(t *testing.T) {
			c, agents := cluster(t, &apiv1.TaskOptions{Pty: hasTerminal}, nil)
			agents[0].Pieces = []*nodev1.ReadOutputResponse{slurmtest.Out(0, 0, "on"), slurmtest.Out(1, 0, "other\n"), slurmtest.Out(0, 2, "e\n")}
			agents[1].Pieces = nil
			if got := c.Run(t, Run, "sattach", "6.0"); got.Stdout != want {
				t.Errorf("terminal %v: %+v", hasTerminal, got)
			}
		})
	}
}
