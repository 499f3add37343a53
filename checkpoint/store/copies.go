package store

import (
	"context"
	"path/filepath"
	"time"

	"github.com/muster-hpc/muster/checkpoint/store/internal/aside"
	"github.com/muster-hpc/muster/ops/host/fspath"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	verbKeep    = "keep"
	verbDiscard = "discard"
)

// Keep copies a checkpoint to the job's hidden directory at the request's first directory, and gives up after a time. It returns the
// copy's path, which is empty if the files are no longer as they were entered. Its error names no path.
func Keep(ctx context.Context, r Request, c *apiv1.Checkpoint, within time.Duration) (string, error) {
	r.Limit = within + verifyLimit
	o := order{Verb: verbKeep, Path: r.declared()[0], Known: r.known(), Ledger: []*apiv1.Checkpoint{c}, CopyLimit: within}
	a, err := r.run(ctx, o, r.Limit)
	return a.Copy, err
}

// Discard removes an entry's kept copy.
func Discard(ctx context.Context, r Request, c *apiv1.Checkpoint) error {
	_, err := r.run(ctx, order{Verb: verbDiscard, Path: filepath.Dir(c.Path), Ledger: []*apiv1.Checkpoint{c}}, verifyLimit)
	return err
}

func (o *order) keep(a *answer) (err error) {
	a.Copy, err = aside.Keep(o.asideJob(a), o.Path, o.Ledger[0], time.Now().Add(o.CopyLimit))
	return fspath.Cause(err)
}
