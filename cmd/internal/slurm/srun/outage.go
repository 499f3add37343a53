package srun

import (
	"context"
	"os"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/job/noanswer"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/agentsocket"
)

const (
	// outagePatience is how long a job's srun repeats its request. Controllers remember a request id for 15 minutes.
	outagePatience = 10 * time.Minute
	outagePause    = time.Second
)

// interruptedError is a wait for the controllers that a signal has ended.
type interruptedError struct{ signal os.Signal }

func (e interruptedError) Error() string { return "got signal " + e.signal.String() }

// requestStep asks for a step. Inside a job it outlasts an outage of the controllers, which would otherwise fail the job's script.
// The request keeps its id, so that it creates at most one step.
func (r *run) requestStep(ctx context.Context, cluster session.Cluster, step *apiv1.CreateStepRequest) (*apiv1.CreateStepResponse, error) {
	isPatient := r.attempt != 0 && r.immediate == nil && r.s.Get(agentsocket.TimeoutVariable) == ""
	deadline := time.Now().Add(outagePatience)
	for try := 1; ; try++ {
		created, err := cluster.Jobs().CreateStep(ctx, step)
		if !noanswer.Is(err) || !isPatient || time.Now().After(deadline) {
			noanswer.Report(ctx, r.s.Get, err)
			return created, err
		}
		if try == 1 && !r.options.Has("quiet") {
			r.s.Line("Job %d step creation waits for the controllers, retrying", r.job)
		}
		select {
		case <-time.After(outagePause):
		case heard := <-r.heard:
			if ends(heard) {
				return nil, interruptedError{heard}
			}
		case <-ctx.Done():
			return nil, err
		}
	}
}
