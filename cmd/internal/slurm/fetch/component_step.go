package fetch

import (
	"context"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// checkComponentStep refuses a step that does not start in a component. The components of a job share its step numbers, whereas
// Slurm counts in each: a script that guesses "17+1.0" must not reach a step of another component.
func checkComponentStep(ctx context.Context, cluster session.Cluster, job, component, step uint32) error {
	answer, err := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: job})
	if err != nil {
		return err
	}
	for _, s := range answer.GetSteps() {
		if s.GetId() != step || s.GetAttempt() != answer.GetJob().GetStatus().GetAttempt() {
			continue
		}
		host := (&record.Row{Job: answer.GetJob(), Step: s}).FirstHost()
		isItsShare := func(share *apiv1.NodeShare) bool { return share.GetNode() == host && share.GetComponent() == component }
		if slices.ContainsFunc(answer.GetShares(), isItsShare) {
			return nil
		}
	}
	return fmt.Errorf("Invalid job id specified: there is no step %d+%d.%s; `sacct -j %[1]d` lists the steps", job, component, record.StepName(step))
}
