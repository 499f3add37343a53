package recovery

import (
	"context"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// terminatingCluster ends the caller's attempt before it answers.
type terminatingCluster struct {
	// cancel is what a command does that listens for SIGTERM.
	cancel context.CancelFunc
}

func (c terminatingCluster) UpdateJob(ctx context.Context, _ *apiv1.UpdateJobRequest) (*apiv1.UpdateJobResponse, error) {
	runtime.LockOSThread() // A signal to the calling thread is handled before the call returns.
	defer runtime.UnlockOSThread()
	if err := unix.Tgkill(unix.Getpid(), unix.Gettid(), unix.SIGTERM); err != nil {
		return nil, err
	}
	c.cancel()
	return &apiv1.UpdateJobResponse{}, ctx.Err()
}

func TestRequeueOfTheOwnJobOutlastsTheSIGTERMThatItCauses(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, err := Requeue(ctx, terminatingCluster{cancel}, Inside{Job: 7, Attempt: 2}, false, func() string { return "id" }, 7)
	if err != nil {
		t.Fatal(err)
	}
}
