package replica

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// counted is a pipeline that counts what is sent.
type counted struct {
	raft.AppendPipeline
	sent int
	last *raft.AppendEntriesRequest
}

func (c *counted) Close() error                       { return nil }
func (c *counted) Consumer() <-chan raft.AppendFuture { return nil }

func (c *counted) AppendEntries(q *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	c.sent, c.last = c.sent+1, q
	return nil, nil
}

func TestAPeerIsToldWhatIsNewAtOnceAndNothingElseOften(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inner := &counted{}
		p := &gatedPipeline{AppendPipeline: inner, g: &gate{}}
		send := func(want int, what string, commit uint64, entries ...*raft.Log) {
			t.Helper()
			before := inner.sent
			if _, err := p.AppendEntries(&raft.AppendEntriesRequest{LeaderCommitIndex: commit, Entries: entries}, nil); err != nil {
				t.Fatal(err)
			}
			if inner.sent-before != want {
				t.Errorf("%s: %d were sent, not %d", what, inner.sent-before, want)
			}
			time.Sleep(5 * time.Millisecond) // a commit interval, in virtual time
		}
		send(1, "the first", 7)
		send(0, "nothing new", 7)
		send(1, "an entry", 7, &raft.Log{Index: 8})
		send(1, "its commit", 8)
		begin := inner.sent
		for range 200 {
			if _, err := p.AppendEntries(&raft.AppendEntriesRequest{LeaderCommitIndex: 8}, nil); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Millisecond)
		}
		if n := inner.sent - begin; n < 3 || n > 4 {
			t.Errorf("an idle second has %d repetitions", n)
		}
		p.g.shut.Add(1)
		if _, err := p.AppendEntries(&raft.AppendEntriesRequest{LeaderCommitIndex: 9}, nil); err == nil {
			t.Error("a member that must not speak speaks")
		}
	})
}

func TestACommitIsAnnouncedOnlyForEntriesSentInItsTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inner, g := &counted{}, &gate{}
		p := g.open(inner)
		q := &raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 7, PrevLogTerm: 2, LeaderCommitIndex: 7, Entries: []*raft.Log{{Index: 8, Term: 3}, {Index: 9, Term: 3}}}
		if _, err := p.AppendEntries(q, nil); err != nil {
			t.Fatal(err)
		}
		for _, c := range []struct {
			commit
			sent int
		}{{commit{8, 5}, 1}, {commit{10, 3}, 1}, {commit{7, 3}, 1}, {commit{8, 3}, 2}, {commit{8, 3}, 2}} {
			g.announce(c.commit)
			if synctest.Wait(); inner.sent != c.sent {
				t.Fatalf("after %+v: %d were sent", c, inner.sent)
			}
		}
		if q := inner.last; q.Term != 3 || q.PrevLogEntry != 9 || q.PrevLogTerm != 3 || q.LeaderCommitIndex != 8 || len(q.Entries) > 0 {
			t.Errorf("sent %+v", q)
		}
		if err := p.Close(); err != nil {
			t.Fatal(err)
		}
		g.announce(commit{9, 3})
	})
}

// With the library's own transport: its pipeline holds the third request until somebody takes the second answer.
func TestRequestsBehindARefusedOneDoNotWaitForEver(t *testing.T) {
	var ends [2]*raft.NetworkTransport
	for i := range ends {
		var err error
		if ends[i], err = raft.NewTCPTransport("127.0.0.1:0", nil, 1, time.Minute, io.Discard); err != nil {
			t.Fatal(err)
		}
		defer ends[i].Close()
	}
	go func() {
		for {
			select {
			case call := <-ends[1].Consumer():
				call.Respond(&raft.AppendEntriesResponse{}, nil)
			case <-t.Context().Done():
				return
			}
		}
	}()
	inner, err := ends[0].AppendEntriesPipeline("peer", ends[1].LocalAddr())
	if err != nil {
		t.Fatal(err)
	}
	p := (&gate{}).open(inner)
	defer p.Close()
	go func() { <-p.Consumer() }()
	stuck := time.AfterFunc(time.Minute, func() { _ = inner.Close() })
	for err == nil {
		_, err = p.AppendEntries(&raft.AppendEntriesRequest{Entries: []*raft.Log{{Index: 1}}}, new(raft.AppendEntriesResponse))
	}
	if !stuck.Stop() {
		t.Error("the sender was left waiting")
	}
}
