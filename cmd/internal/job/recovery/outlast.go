package recovery

import (
	"context"
	"os"
	"os/signal"
	"syscall"
)

// OutlastOwnEnd prepares the process for a request that ends the attempt in which it runs, and returns the context for that request. The
// attempt's SIGTERM can overtake the answer, and a caller such as submitit takes a command that died of it for a failure of the job.
//
// SIGTERM stays caught until the process exits, which the client's timeout and the attempt's SIGKILL bound.
func OutlastOwnEnd(ctx context.Context) context.Context {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM)
	return context.WithoutCancel(ctx)
}
