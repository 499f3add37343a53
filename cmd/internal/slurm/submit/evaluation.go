package submit

import (
	"cmp"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// evaluationRows are the options for evaluation jobs. The command reads the script that --evaluate names.
func evaluationRows() []row {
	return []row{
		{name: "evaluate", meta: "SCRIPT", commands: batchCommands, extension: true, example: "evaluate.sh",
			help: "submit this batch script for each verified checkpoint, which it finds in $MUSTER_EVALUATE_PATH",
			set:  enable(func(j *job) { j.evaluation() })},
		{name: "evaluate-every", meta: "N", commands: batchCommands, extension: true, example: "5",
			help: "evaluate only every Nth checkpoint, and the last one",
			set:  store(atLeast(1), func(j *job, n uint32) { j.evaluation().Every = n })},
		{name: "evaluate-backlog", meta: "N", commands: batchCommands, extension: true, example: "2",
			help: "most unfinished evaluation jobs; further checkpoints wait, newest first (default: 4)",
			set:  store(atLeast(1), func(j *job, n uint32) { j.evaluation().Backlog = n })},
	}
}

func (j *job) evaluation() *apiv1.EvaluationOptions {
	j.Evaluation = cmp.Or(j.Evaluation, &apiv1.EvaluationOptions{})
	return j.Evaluation
}

func checkEvaluation(j *job) error {
	switch isSentAlong := j.Evaluation.GetJob() != nil; {
	case j.Evaluation == nil || isSentAlong:
	case j.options.Text("evaluate") == "":
		return refused("the evaluation has no script; name one with --evaluate=SCRIPT")
	case j.caller.Remote:
		return refused("--evaluate names a file that the controller cannot read; send it in JobSubmission.evaluation")
	case len(j.Checkpoint.GetDirectories()) == 0 && !policy.Applies(j.JobSpec):
		j.warn("--evaluate sees only what the job records with muster checkpoint commit; add --auto-resume or --checkpoint-dir")
	}
	return nil
}
