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

// requestStep asks for a step. The request keeps its id through an outage, so that it creates at most one step.
func (r *run) requestStep(ctx context.Context, cluster session.Cluster, step *apiv1.CreateStepRequest) (created *apiv1.CreateStepResponse, err error) {
	err = r.outlastOutage(ctx, func() error {
		created, err = cluster.Jobs().CreateStep(ctx, step)
		return err
	})
	return created, err
}

// outlastOutage makes a call. Inside a job it repeats the call during an outage of the controllers, which would otherwise fail the
// job's script.
func (r *run) outlastOutage(ctx context.Context, call func() error) error {
	isPatient := r.attempt != 0 && r.immediate == nil && r.s.Get(agentsocket.TimeoutVariable) == ""
	deadline := time.Now().Add(outagePatience)
	for try := 1; ; try++ {
		err := call()
		if !noanswer.Is(err) || !isPatient || time.Now().After(deadline) {
			noanswer.Report(ctx, r.s.Get, err)
			return err
		}
		if try == 1 && !r.options.Has("quiet") {
			r.s.Line("Job %d step creation waits for the controllers, retrying", r.job)
		}
		select {
		case <-time.After(outagePause):
		case heard := <-r.heard:
			if ends(heard) {
				return interruptedError{heard}
			}
		case <-ctx.Done():
			return err
		}
	}
}
