package jobs

import (
	"fmt"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// attachEvaluation adds the script of --evaluate. The controller applies its #SBATCH lines, which are its only options.
func attachEvaluation(a *cli.App, training *apiv1.JobSubmission, path string) error {
	if path == "" {
		return nil
	}
	script, _, err := readScript(a, "", []string{path})
	if err != nil {
		return fmt.Errorf("--evaluate: %w", err)
	}
	training.Evaluation = &apiv1.JobSubmission{
		Spec:   &apiv1.JobSpec{SubmitHost: training.Spec.SubmitHost, Umask: training.Spec.Umask, CommandLine: path},
		Script: script, Environment: training.Environment, ZeroUmask: training.ZeroUmask, ApplyDirectives: new(true),
	}
	return nil
}

// describeEvaluations is empty for a job without --evaluate.
func describeEvaluations(job *apiv1.Job) string {
	if job.Spec.Evaluation == nil {
		return ""
	}
	counts := job.Status.VerifiedCheckpoints
	return fmt.Sprintf("%d submitted, %d unfinished, %d skipped; see muster checkpoint list %d",
		counts.GetEvaluations(), len(counts.GetActiveJobIds()), counts.GetSkippedEvaluations(), job.Id)
}
