//go:build integration

package programs

import (
	"testing"
)

// trainThrough runs a command of a program through failures, which are ordered by their steps, and checks the final weights.
func trainThrough(t *testing.T, p *program, command string, failures ...failure) {
	t.Parallel()
	j := newJob(t, startCluster(t, p), p, "disturbed")
	for _, f := range failures {
		j.planStop(f.step)
		command += f.scriptSuffix
	}
	j.submit(command, p.options()...)
	for _, f := range failures {
		j.awaitStop(f.step)
		t.Logf("%s at step %d", f.name, f.step)
		f.strike(j, f.step)
	}
	j.expectRightWeights()
}

func TestEveryProgramGetsPastEveryFailure(t *testing.T) {
	t.Parallel()
	for _, f := range failures {
		for _, p := range programs {
			if f.canStrike == nil || f.canStrike(p) {
				t.Run(p.name+"/"+f.name, func(t *testing.T) { trainThrough(t, p, p.command, f) })
			}
		}
	}
}

func TestTrainerGetsPastMixedFailures(t *testing.T) {
	trainThrough(t, trainer, trainer.command, crashBehindTee.at(15), killDuringSave.at(29), nan.at(37), rollback.at(55))
}

// The preemption comes first, so that its checkpoint is stale at the later restarts.
func TestLightningGetsPastMixedFailures(t *testing.T) {
	trainThrough(t, lightning, lightning.command, preemption.at(11), nan.at(38), deadNode.at(55))
}

// The program saves once more and exits with 0, so there is hardly time for a scan.
func TestANaNInTheLastSaveIsNoSuccess(t *testing.T) {
	trainThrough(t, lightning, lightning.command, nan.at(lastStep))
}
