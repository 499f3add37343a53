package personal

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/host/startcheck"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/proto/notation"
)

// maxLaunches allows for a node that dies while the step is launched again.
const maxLaunches = 3

// launchMembers returns when each node has answered or failed. Slurm cancels a step that it cannot launch on every
// node, even with --no-kill, so the step is launched again without such nodes.
func (c *coordinator) launchMembers(ctx context.Context, s *survey) (err error) {
	var excluded []string
	for range maxLaunches {
		rest := c.allocation
		rest.nodes = s.results.Usable()
		if s.step, err = launchStep(rest, excluded, c.binDir, c.planDir); err != nil {
			return err
		}
		c.step = s.step
		s.greetings, err = s.collectAnswers(ctx)
		unlaunched := s.step.findUnlaunched(rest.nodes)
		if len(unlaunched) == 0 || ctx.Err() != nil {
			return err
		}
		s.step.stop()
		s.step.takeReports()                              // The other nodes are not at fault for the end of their tasks.
		_ = os.Remove(filepath.Join(c.planDir, stopFile)) // A member may have taken that end for the coordinator's.

		excluded = append(excluded, unlaunched...)
		s.results = startcheck.NewResults(c.allocation.nodes)
		for _, node := range excluded {
			s.results.Add(node, startcheck.NotLaunched())
		}
		if err := s.announce(); err != nil {
			return err
		}
		say("launching again without %s", notation.Fold(excluded))
	}
	return errors.New("the Slurm step with Muster's daemons keeps failing to launch")
}

// findUnlaunched returns the nodes that srun has named. While srun still waits, it returns those that have sent nothing.
func (s *step) findUnlaunched(nodes []string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.unlaunched) > 0 || s.hasExited() {
		return slices.Clone(s.unlaunched)
	}
	return slices.DeleteFunc(slices.Clone(nodes), func(node string) bool { return s.hasReported[node] })
}

func (s *step) hasExited() bool { return wake.IsClosed(s.exited) }
