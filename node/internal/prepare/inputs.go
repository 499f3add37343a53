package prepare

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/access"
	"github.com/muster-hpc/muster/node/internal/conditions"
	"github.com/muster-hpc/muster/node/internal/taskdefaults"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// scriptFile is the batch script's name in its step's directory; scripts that look at $0 know it.
const scriptFile = "slurm_script"

// outputsFile is the name, in a step's directory, of what the jobs published that this one depends on.
const outputsFile = "outputs.json"

// Inputs are what a step needs from the controllers.
type Inputs struct {
	environment []byte
	published   []environ.Published
	// script and outputsFile are paths in the step's directory; empty if the step has none.
	script, outputsFile string
}

// Fetch gets a step's inputs, and writes those that are files.
func (p *Preparer) Fetch(ctx context.Context, s Step) (in Inputs, err error) {
	job := s.Order.GetJob().GetId()
	if in.environment, err = p.cfg.Blobs.Fetch(ctx, job, s.Source.EnvironmentBlob); err != nil {
		return in, fmt.Errorf("fetch the environment: %w", err)
	}
	if s.Source.ScriptBlob != "" {
		text, err := p.cfg.Blobs.Fetch(ctx, job, s.Source.ScriptBlob)
		if err != nil {
			return in, fmt.Errorf("fetch the batch script: %w", err)
		}
		if in.script, err = writeScript(s.Dir, taskdefaults.HookScript(text, p.cfg.TaskDefaults), s.Account); err != nil {
			return in, err
		}
		if err := p.CheckScript(s.Dir, s.Order); err != nil {
			return in, err
		}
	}
	if in.published, err = p.fetchPublished(ctx, s.Order); err != nil || len(in.published) == 0 {
		return in, err
	}
	in.outputsFile, err = writeOutputs(s.Dir, in.published, s.Account)
	return in, err
}

func writeScript(dir string, script []byte, who access.Account) (string, error) {
	path := filepath.Join(dir, scriptFile)
	if err := os.WriteFile(path, script, 0o700); err != nil {
		return "", fmt.Errorf("write the batch script: %w", err)
	}
	if os.Geteuid() == 0 {
		if err := os.Chown(path, int(who.UID), int(who.GID)); err != nil {
			return "", fmt.Errorf("give the batch script to its user: %w", err)
		}
	}
	return path, nil
}

// CheckScript returns why the node keeps a job's user from executing the batch script in a step's directory.
func (p *Preparer) CheckScript(stepDir string, order *nodev1.DesiredAttempt) error {
	if c := conditions.CheckExecutable(p.cfg.Dir); c != nil {
		return fmt.Errorf("%s; %s", c.Reason, c.Clears)
	}
	user, err := p.cfg.UserOf(order.GetJob().GetOwner())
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

// fetchPublished fetches what the jobs published that a job depends on.
func (p *Preparer) fetchPublished(ctx context.Context, order *nodev1.DesiredAttempt) ([]environ.Published, error) {
	var all []environ.Published
	for _, in := range order.GetJob().GetStatus().GetInputs() {
		data, err := p.cfg.Blobs.Fetch(ctx, order.GetJob().GetId(), in.GetBlob())
		if err != nil {
			return nil, fmt.Errorf("fetch the outputs of job %d: %w", in.GetJobId(), err)
		}
		name := strconv.FormatUint(uint64(in.GetJobId()), 10)
		if in.ArrayIndex != nil {
			name += "_" + strconv.FormatUint(uint64(*in.ArrayIndex), 10)
		}
		all = append(all, environ.Published{Job: name, JSON: data})
	}
	return all, nil
}

// writeOutputs writes them where the step finds them, for its user alone. It returns the file's path.
func writeOutputs(dir string, all []environ.Published, who access.Account) (string, error) {
	path := filepath.Join(dir, outputsFile)
	err := os.WriteFile(path, environ.OutputsFile(all), 0o400)
	if err == nil && os.Geteuid() == 0 {
		err = os.Chown(path, int(who.UID), int(who.GID))
	}
	if err != nil {
		return "", fmt.Errorf("write the outputs of the jobs before: %w", err)
	}
	return path, nil
}
