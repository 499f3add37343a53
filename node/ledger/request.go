package ledger

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/checkpoint/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// preparedRestartsLevel is the feature level from which the finding of a stale pointer keeps a trainer from restarting alone.
const preparedRestartsLevel = 14

// scanRequest asks the goroutine that tends an attempt for a scan, after which it closes done.
type scanRequest struct {
	mayBeWriting bool
	done         chan struct{}
}

// ScanNow returns when the new checkpoints of a running attempt are in the journal, or the time for that is over. Unless tasks may still be
// writing, it waits for no late rank. It does nothing for an attempt that is not scanned on this node.
func (k *Keeper) ScanNow(ctx context.Context, name string, mayBeWriting bool) {
	k.mu.Lock()
	b := k.books[name]
	if b == nil || b.gone == nil {
		k.mu.Unlock()
		return
	}
	gone := b.gone
	k.mu.Unlock()

	ctx, cancel := context.WithTimeout(ctx, lastTimeout)
	defer cancel()
	request := scanRequest{mayBeWriting, make(chan struct{})}
	for scans := b.scans; ; scans = nil {
		select {
		case scans <- request:
			continue
		case <-request.done:
		case <-gone:
		case <-ctx.Done():
		}
		return
	}
}

func (b *book) scanOnRequest(ctx context.Context, request scanRequest) {
	defer close(request.done)
	a := b.attempt()
	if !a.Started || !a.isScanned() {
		return
	}
	limited, cancel := context.WithTimeout(ctx, lastTimeout)
	defer cancel()
	err := b.look(ctx, limited, a, !request.mayBeWriting)
	if err == nil && !request.mayBeWriting {
		err = b.tellStalePointers(ctx, limited, a)
	}
	if err != nil && ctx.Err() == nil {
		b.k.cfg.Log.Warn("cannot scan a job's checkpoints before its trainer restarts; it may get an older one", "job", a.job(), "err", err)
	}
}

// tellStalePointers reports a pointer that a new attempt would correct, and changes no file. The order of a running attempt has no
// ledger, so the saves of the last scan count as the job's own. A mistake costs a restart of the whole job.
func (b *book) tellStalePointers(ctx, limited context.Context, a Attempt) error {
	files, canMove := b.k.cfg.Files.(mover)
	if !canMove || !a.declared() || !policy.Acts(a.spec(), policy.StalePointer) || a.Order.GetFeatureLevel() < preparedRestartsLevel {
		return nil
	}
	r, err := b.request(a)
	if err != nil {
		return err
	}
	var saves []*apiv1.Checkpoint
	for _, found := range b.found {
		c := proto.CloneOf(found)
		c.JobId, c.Fence, c.Origin = a.job(), a.Order.GetFence(), apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_OWN
		saves = append(saves, c)
	}
	_, findings, err := files.arrange(limited, r, saves, store.Rules{BadSave: policy.Off, StalePointer: policy.Warn})
	for _, finding := range findings {
		b.tellFinding(ctx, a, finding)
	}
	return err
}
