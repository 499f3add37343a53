package noanswer

import (
	"context"
	"strconv"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// Is reports whether a call failed because no controller could answer.
func Is(err error) bool {
	reason := errdetail.Reason(err)
	return reason == "NO_ANSWER" || reason == rpc.ReasonNoQuorum || reason == rpc.ReasonDiskFull
}

// Report tells the agent of such an error, if the environment is that of a job.
func Report(ctx context.Context, getenv func(string) string, err error) {
	job, jobErr := strconv.ParseUint(getenv("MUSTER_JOB_ID"), 10, 32)
	attempt, attemptErr := strconv.ParseUint(getenv("MUSTER_ATTEMPT"), 10, 32)
	if !Is(err) || jobErr != nil || attemptErr != nil {
		return
	}
	request := &nodev1.HeartbeatRequest{JobId: uint32(job), Attempt: uint32(attempt), NoControllerAnswered: true}
	_, _ = client.Heartbeat(ctx, client.Config{Socket: getenv(client.SocketVariable)}, request) // the command has a better error to show
}
