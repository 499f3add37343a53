package jobselect

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// restartCheckTimeout allows for a question on the largest cluster, which takes seconds and may wait behind others.
const restartCheckTimeout = 15 * time.Second

// CheckRestart returns an error if a running job would not start again after a restart, unless that is forced. If the cluster
// cannot tell, it says so and returns nil.
func CheckRestart(ctx context.Context, a *cli.App, plan apiv1connect.PlanServiceClient, id uint32, isForced bool) error {
	asking, cancel := context.WithTimeout(ctx, restartCheckTimeout)
	defer cancel()
	answer, err := plan.ExplainJob(asking, &apiv1.ExplainJobRequest{JobId: id})
	const unknown = "muster: note: it is unknown whether job %d would start again: %s\n"
	switch check := answer.GetRestart(); {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil:
		fmt.Fprintf(a.ErrOut, unknown, id, notation.Printable(errdetail.Sentence(err)))
	case check == nil:
		fmt.Fprintf(a.ErrOut, unknown, id, "it has just stopped")
	case check.CauseMessage == "":
	case isForced:
		fmt.Fprintf(a.ErrOut, "muster: warning: job %d will not start again: %s\n", id, notation.Printable(check.CauseMessage+"; "+check.RemedyMessage))
	default:
		return fmt.Errorf("job %d was left running, because it would not start again: %s; or give --force to stop it anyway",
			id, notation.Printable(check.CauseMessage+"; "+check.RemedyMessage))
	}
	return nil
}
