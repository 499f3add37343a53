package peers

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

var discard = slog.New(slog.DiscardHandler)

// fakePeers have no lease. Their addresses are their names.
type fakePeers struct {
	silent atomic.Bool
	calls  atomic.Int64
}

func (f *fakePeers) Greet(context.Context, string) error {
	f.calls.Add(1)
	if f.silent.Load() {
		return errors.New("timeout")
	}
	return nil
}

func (f *fakePeers) Lease(ctx context.Context, address string) (*nodev1.LeaseResponse, error) {
	return &nodev1.LeaseResponse{Node: address}, f.Greet(ctx, address)
}

func threeNodes() *nodev1.PeerBook {
	book := &nodev1.PeerBook{Version: 5, Nodes: 3, Limit: 1}
	for _, name := range []string{"n1", "n2", "n3"} {
		book.Peers = append(book.Peers, &nodev1.Peer{Name: name, Addresses: []string{name}})
	}
	return book
}

func TestTheBookSurvivesARestartAndOmitsTheNodeItself(t *testing.T) {
	dir := t.TempDir()
	book := LoadBook(dir, "n1", discard)
	book.Update(threeNodes(), nil)
	book.Update(nil, &apiv1.Settings{LeaseMs: 2000, FenceWindowMs: 1000})
	book.Update(nil, nil)
	book = LoadBook(dir, "n1", discard)
	if book.LeaseLength() != 2*time.Second || book.FenceWindow() != time.Second {
		t.Errorf("lease %v, fence window %v", book.LeaseLength(), book.FenceWindow())
	}
	if got := book.Shuffled(map[string]bool{"n3": true}); len(got) != 2 || got[0].Name != "n3" || got[1].Name != "n2" {
		t.Errorf("the peers are %v", got)
	}
}

func TestOnlyPeersThatAnswerWithoutALeaseExtendTheDeadline(t *testing.T) {
	const window = 9 * time.Second
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		book := LoadBook(dir, "n1", discard)
		book.Update(threeNodes(), nil)
		client, boot := new(fakePeers), time.Now()
		var leased atomic.Bool
		var deadline atomic.Int64
		client.silent.Store(true)
		poller := NewPoller(PollerConfig{
			Client:   client,
			Now:      func() time.Duration { return time.Since(boot) },
			NextPoll: func() (Poll, bool) { return Poll{book.Peers(), window}, !leased.Load() },
			Extend:   func(to time.Duration, _ *nodev1.PeerBook) { deadline.Store(int64(to)) },
		})
		go poller.Run(t.Context(), 0)
		time.Sleep(time.Minute)
		if deadline.Load() != 0 {
			t.Error("silent peers moved the deadline")
		}
		client.silent.Store(false)
		time.Sleep(time.Minute)
		if left := time.Duration(deadline.Load()) - time.Since(boot); left <= 0 || left > window {
			t.Errorf("the deadline is %v ahead", left)
		}
		leased.Store(true)
		poller.LeaseRenewed()
		synctest.Wait()
		client.calls.Store(0)
		time.Sleep(time.Minute)
		if client.calls.Load() > 0 {
			t.Error("peers are polled while the node has a lease")
		}
	})
}

func TestANodeIsProbedForAsLongAsTheControllersAsk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := new(fakePeers)
		prober := NewProber(client, func() {}, discard)
		go prober.Run(t.Context())
		for _, silent := range []bool{true, false} {
			client.silent.Store(silent)
			prober.SetQuestions([]*nodev1.PeerQuestion{{Node: 9, Agents: []string{"n9"}}})
			time.Sleep(time.Minute)
			if found := prober.Findings(); len(found) != 1 || found[0].GetReached() == silent {
				t.Errorf("silent %t: %v", silent, found)
			}
		}
		prober.SetQuestions(nil)
		synctest.Wait()
		client.calls.Store(0)
		time.Sleep(time.Minute)
		if client.calls.Load() > 0 || len(prober.Findings()) > 0 {
			t.Error("a question that was withdrawn is still answered")
		}
	})
}
