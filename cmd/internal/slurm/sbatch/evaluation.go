package sbatch

import (
	"context"
	"errors"
	"fmt"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// readEvaluation returns what `sbatch SCRIPT` would submit for the script of --evaluate; nil without that option.
func readEvaluation(s *session.Session, table *option.Table, training *batch) (*batch, error) {
	if training.spec.Evaluation == nil {
		return nil, nil
	}
	path := training.options.Text("evaluate")
	b, err := prepare(s, table, &option.Set{}, []string{path})
	if err == nil && b.spec.Evaluation != nil {
		err = errors.New("an evaluation cannot have evaluations of its own; remove --evaluate from that script")
	}
	if err != nil {
		return nil, &submit.Error{Text: fmt.Sprintf("--evaluate=%s: %v", path, err), Code: submit.CodeRefused}
	}
	return b, nil
}

// completeEvaluation adds what sbatch adds to any job that it sends. b may be nil.
func completeEvaluation(ctx context.Context, s *session.Session, b *batch) *apiv1.JobSubmission {
	if b == nil {
		return nil
	}
	b.addLoginEnvironment(ctx, s)
	if s.Mounts != nil {
		b.spec.SubmitMounts = s.Mounts(b.spec)
	}
	return &apiv1.JobSubmission{Spec: b.spec, Script: b.script, Environment: b.env, ZeroUmask: s.Umask == 0}
}
