package launch_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/job/launch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmtest"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestLinesOfTasksStayWholeUnlessUnbuffered(t *testing.T) {
	for unbuffered, want := range map[bool]string{false: "other\none\ntwo\nend", true: "onother\ne\ntwo\nend"} {
		synctest.Test(t, func(t *testing.T) {
			agent := &slurmtest.Agent{Exits: slurmtest.Ends(0, 2, 0, 0)}
			for _, piece := range []func(uint32, uint64, string) *nodev1.ReadOutputResponse{slurmtest.Out, slurmtest.Err} {
				agent.Pieces = append(agent.Pieces, piece(0, 0, "on"), piece(1, 0, "other\n"), piece(0, 2, "e\ntwo\nend"))
			}
			out, errs, _, err := attach(t, cluster(t, agent), func(o *launch.Options) { o.Unbuffered = unbuffered })
			if err != nil || out != want || errs != want {
				t.Errorf("unbuffered %v: stdout %q, stderr %q, %v", unbuffered, out, errs, err)
			}
		})
	}
}

func TestAPromptAppearsWhileItsTaskRuns(t *testing.T) {
	first := uint32(0)
	for name, test := range map[string]struct {
		tasks  uint32
		only   *uint32
		wait   time.Duration
		detach bool
	}{
		"one task, at once":             {tasks: 1},
		"one task is shown, at once":    {tasks: 2, only: &first},
		"several tasks, after a delay":  {tasks: 2, wait: 3 * time.Second},
		"several tasks, when detaching": {tasks: 2, detach: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := cluster(t, &slurmtest.Agent{Pieces: []*nodev1.ReadOutputResponse{slurmtest.Out(0, 0, "name? ")}, Release: make(chan struct{})})
			c.StepList[0].NumTasks = test.tasks
			out := &slurmtest.Buffer{}
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			go func() {
				_, _ = launch.Attach(ctx, c, launch.Options{Job: 6, Attempt: 1, Stdout: out, OnlyStdout: test.only, OnlyStderr: test.only})
			}()
			time.Sleep(test.wait) // virtual
			synctest.Wait()
			if test.detach {
				cancel()
				synctest.Wait()
			}
			if out.String() != "name? " {
				t.Errorf("%s: stdout %q", name, out.String())
			}
		})
	}
}

func TestAnUnwritableLastLineIsAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := &slurmtest.Agent{Pieces: []*nodev1.ReadOutputResponse{slurmtest.Out(0, 0, "end")}, Exits: slurmtest.Ends(0, 2, 0, 0)}
		_, _, _, err := attach(t, cluster(t, agent), func(o *launch.Options) { o.Stdout = closedPipe{} })
		if !errors.Is(err, launch.ErrOutput) {
			t.Errorf("got %v", err)
		}
	})
}
