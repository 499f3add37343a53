package ledger

import "context"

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
	if err := b.look(ctx, limited, a, !request.mayBeWriting); err != nil && ctx.Err() == nil {
		b.k.cfg.Log.Warn("cannot scan a job's checkpoints before its trainer restarts; it may get an older one", "job", a.job(), "err", err)
	}
}
