package node

import (
	"context"
	"errors"
	"path/filepath"
	"testing"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/internal/wake"
)

func TestControllersThatAreAllSlowAreGivenLonger(t *testing.T) {
	f := newFake(t)
	l := f.begin(filepath.Join(t.TempDir(), "agent"), nil)
	f.eventually("joined", func() bool { return len(f.syncs) > 0 })
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // nothing is sent
	talk := &talk{a: l.a, answers: make(chan answer, 16), slack: syncSlack}
	for round, want := range []time.Duration{2 * syncSlack, 4 * syncSlack, syncSlackMost} {
		for i, address := range []string{"c1", "c2"} {
			if before := talk.slack; i == 0 && round > 0 && before != min(syncSlack<<round, syncSlackMost) {
				t.Errorf("one slow controller changed the slack to %v", before)
			}
			x := &exchange{address: address, cancel: func() {}}
			talk.newest = x
			if err := talk.failed(ctx, x, errors.New("too slow")); err != nil && !errors.Is(err, context.Canceled) {
				t.Fatal(err)
			}
		}
		if talk.slack != want {
			t.Errorf("after %d rounds the slack is %v, not %v", round+1, talk.slack, want)
		}
	}
	for len(talk.out) > 0 {
		talk.remove((<-talk.answers).x)
	}
}

// slow controllers answer a Sync only after the agent has turned to the next.
type slow struct{ Controllers }

func (s slow) Sync(ctx context.Context, address string, req *nodev1.SyncRequest) (*nodev1.SyncResponse, error) {
	deadline, _ := ctx.Deadline()
	res, err := s.Controllers.Sync(ctx, address, req)
	if !wake.Sleep(ctx, time.Until(deadline)-syncLate+100*time.Millisecond) {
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
