package agents

import (
	"context"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/ops/host/wake"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
)

// maxBatchedBytes is the largest command that shares a call. The leader refuses a call as a whole, so none may come near a limit.
const maxBatchedBytes = 1 << 10

// reportBatcher passes the reports of a large cluster's agents to the leader together. All nodes of a job report within moments, and
// a call costs the leader more than applying a report does.
type reportBatcher struct {
	service *Service

	mu sync.Mutex
	// open takes further commands; nil if none waits.
	open *reportBatch
}

type reportBatch struct {
	commands []*logv1.Command
	// done is closed when results and err are set.
	done    chan struct{}
	results []*logv1.Result
	err     error
}

// propose has a repeatable command applied.
func (b *reportBatcher) propose(ctx context.Context, command *logv1.Command) (*logv1.Result, error) {
	controller := b.service.core
	if controller.Replica.View().PoweredNodeCount() <= scatterAbove || proto.Size(command) > maxBatchedBytes {
		return controller.Propose(ctx, command, true)
	}
	batch, index := b.add(command)
	select {
	case <-batch.done:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if batch.err != nil {
		return nil, batch.err
	}
	return batch.results[index], nil
}

func (b *reportBatcher) add(command *logv1.Command) (batch *reportBatch, index int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if batch = b.open; batch == nil || len(batch.commands) == rpc.MaxJobsPerSubmit { // That is the limit of a call.
		batch = &reportBatch{done: make(chan struct{}), err: context.Canceled}
		b.open = batch
		b.service.core.Go(func() { b.send(batch) })
	}
	batch.commands = append(batch.commands, command)
	return batch, len(batch.commands) - 1
}

func (b *reportBatcher) send(batch *reportBatch) {
	defer close(batch.done)
	controller := b.service.core
	wake.Sleep(controller.Lifetime, b.service.untilNextBatch())
	b.mu.Lock()
	if b.open == batch {
		b.open = nil
	}
	b.mu.Unlock()
	batch.results, batch.err = controller.ProposeAll(controller.Lifetime, batch.commands)
}
