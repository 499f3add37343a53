package node

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/conditions"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// scriptUnusableLevel is the feature level from which controllers accept StepEnded.script_unusable.
const scriptUnusableLevel = 9

// checkScript returns why the node keeps a job's user from executing the batch script in a step's directory. a.mu is not held.
func (a *Agent) checkScript(stepDir string, order *nodev1.DesiredAttempt) error {
	if c := conditions.CheckExecutable(a.cfg.Dir); c != nil {
		return fmt.Errorf("%s; %s", c.Reason, c.Clears)
	}
	user, err := a.userOf(order.GetJob().GetOwner())
	if err != nil {
		return err
	}
	err = user.Do(func() error {
		_, err := os.Stat(filepath.Join(stepDir, scriptFile))
		return err
	})
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("the job's user cannot reach the batch script (%w); run `chmod o+x` on each directory of that path", err)
	}
	return err
}

// attributeToScript marks the end of a batch step that was not executed, if the agent's directory has become unusable since the step was
// prepared. a.mu is not held.
func (a *Agent) attributeToScript(s *step, end *logv1.StepEnded) {
	a.mu.Lock()
	order, dir := s.record.GetOrder(), s.dir
	a.mu.Unlock()
	wasNotExecuted := slices.ContainsFunc(end.GetExits(), func(e *apiv1.TaskExit) bool { return e.LaunchError != "" && !e.EndedBySupervisor })
	if s.id != environ.BatchStep || !wasNotExecuted || order.GetFeatureLevel() < scriptUnusableLevel {
		return
	}
	if err := a.checkScript(dir, order); err != nil {
		a.health.selfCheck.CheckAfterFailure()
		end.ScriptUnusable, end.Sentence = true, clip(err.Error())
	}
}
