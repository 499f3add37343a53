package node

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/internal/contact"
	"github.com/muster-hpc/muster/ops/host/wake"
)

// slow controllers answer a Sync only after the agent has turned to the next.
type slow struct{ Controllers }

func (s slow) Sync(ctx context.Context, address string, req *nodev1.SyncRequest) (*nodev1.SyncResponse, error) {
	deadline, _ := ctx.Deadline()
	res, err := s.Controllers.Sync(ctx, address, req)
	if !wake.Sleep(ctx, time.Until(deadline)-contact.LateResponseWindow+100*time.Millisecond) {
		return nil, ctx.Err()
	}
	return res, err
}

func TestAnAnswerThatComesLateStillBringsItsLease(t *testing.T) {
	f := newFake(t)
	f.leaseMS = 1500
	f.begin(filepath.Join(t.TempDir(), "agent"), func(c *Config) { c.Controllers = slow{c.Controllers} })
	f.eventually("a grant is echoed", func() bool { return f.lastSync.GetLastGrant() > 0 })
}
