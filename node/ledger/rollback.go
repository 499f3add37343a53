package ledger

import (
	"context"

	"github.com/muster-hpc/muster/checkpoint/store"
	"github.com/muster-hpc/muster/node/internal/storage"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// FindFault returns why a running attempt could not be rolled back to a checkpoint; nothing if it could, or if
// the time ran out.
func (k *Keeper) FindFault(ctx context.Context, a Attempt, target *apiv1.Checkpoint) string {
	ctx, cancel := context.WithTimeout(ctx, checkPatience)
	defer cancel()
	var check *store.Check
	request, err := a.request()
	if err == nil {
		check, err = k.cfg.Files.Verify(ctx, request, []*apiv1.Checkpoint{target})
	}
	switch {
	case ctx.Err() != nil:
		return ""
	case err != nil:
		return storage.Printable("its files cannot be read: " + err.Error())
	case len(check.Torn) > 0:
		return storage.Printable(check.Torn[0].Reason)
	}
	return ""
}
