package admission

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// maxEvaluationBacklog leaves a full ledger entries to forget, beside these checkpoints and those that the user has pinned.
const maxEvaluationBacklog = 32

// checkEvaluation refuses what a job that is submitted again and again cannot have. options may be nil.
func checkEvaluation(options *apiv1.EvaluationOptions) *apiv1.ErrorDetail {
	invalid := func(message string, args ...any) *apiv1.ErrorDetail {
		return txn.Refuse("SPEC_INVALID", "evaluation", message, args...)
	}
	namesJob := func(d *apiv1.Dependency) bool { return d.GetJobId() != 0 }
	switch job := options.GetJob(); {
	case options.GetBacklog() > maxEvaluationBacklog:
		return invalid("--evaluate-backlog is %d; use at most %d", options.Backlog, maxEvaluationBacklog)
	case job == nil:
	case job.Kind != apiv1.JobKind_JOB_KIND_BATCH:
		return invalid("the evaluation job must be a batch job; give it a script")
	case job.Evaluation != nil:
		return invalid("the evaluation job cannot have evaluations of its own; remove its --evaluate")
	case jobroles.HasOnlyServices(job):
		return invalid("the evaluation job is a service, so it would never end; remove its --service, or add a role that does the work")
	case job.Array != "":
		return invalid("the evaluation job cannot be an array; let its script run sbatch --wait --array")
	case job.Checkpoint.GetFromJobId() != 0 || slices.ContainsFunc(job.Dependencies, namesJob):
		return invalid("the evaluation job cannot wait for a job id; remove its --from-job, and any --dependency but singleton")
	}
	return nil
}
