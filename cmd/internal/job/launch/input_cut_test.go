package launch_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/cmd/internal/job/launch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmtest"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// cutOffAgent takes no input until its tasks have ended, and then refuses it.
type cutOffAgent struct {
	*slurmtest.Agent
	returned chan struct{}
	refusal  connect.Code
}

func (a cutOffAgent) WriteInput(context.Context, *nodev1.WriteInputRequest) (*nodev1.WriteInputResponse, error) {
	select {
	case <-a.returned:
		return nil, connect.NewError(a.refusal, "no more input")
	default:
		return nil, connect.NewError(connect.CodeUnavailable, "no route")
	}
}

func TestTasksThatSucceedOnAPartOfTheirInputFailTheLauncher(t *testing.T) {
	const wasCut, wasNotRead = connect.CodeDataLoss, connect.CodeFailedPrecondition
	for refusal, want := range map[connect.Code]int{wasCut: 1, wasNotRead: 0} {
		synctest.Test(t, func(t *testing.T) {
			returned := make(chan struct{})
			agent := &slurmtest.Agent{Release: returned, Exits: slurmtest.Ends(0, 2, 0, 0)}
			c := cluster(t, agent)
			c.Nodes["a1"] = cutOffAgent{agent, returned, refusal}
			time.AfterFunc(time.Minute, func() { close(returned) })
			_, errs, outcome, err := attach(t, c, func(o *launch.Options) { o.Launcher, o.Stdin = true, strings.NewReader("data") })
			if err != nil || outcome.ExitCode != want {
				t.Errorf("%v: exit code %d, stderr %q, %v", refusal, outcome.ExitCode, errs, err)
			}
		})
	}
}
