package replica

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestReadsOfALogAtRestWriteNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		defer w.close()
		leader := leaderOf(t, w.up()...)
		read := func() *listView {
			view, err := readAt(t.Context(), leader, leader)
			if err != nil {
				t.Fatal(err)
			}
			return view
		}
		before := leader.raft.LastIndex()
		read()
		if leader.raft.LastIndex() == before {
			t.Fatal("the first read of a term has committed no barrier")
		}
		for i, m := range w.up() {
			if m != leader {
				w.kill(i) // the other follower makes the quorum
				break
			}
		}
		propose(t, "a", leader)
		before = leader.raft.LastIndex()
		for range 20 {
			if read().has("a") != 1 {
				t.Fatal("a read misses an acknowledged write")
			}
		}
		if written := leader.raft.LastIndex() - before; written > 0 {
			t.Errorf("20 reads have written %d entries", written)
		}
	})
}

func TestALeaderWithoutFollowersAnswersNoRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		defer w.close()
		leader := leaderOf(t, w.up()...)
		if _, err := leader.ReadIndex(t.Context()); err != nil {
			t.Fatal(err)
		}
		for _, id := range ids {
			if id != leader.ID() {
				w.net.Cut(leader.ID(), id)
			}
		}
		if index, err := leader.ReadIndex(t.Context()); err == nil {
			t.Errorf("the leader has answered with index %d", index)
		}
	})
}

func TestHeartbeatsOfAnOldTermConfirmNoRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		defer w.close()
		old := leaderOf(t, w.up()...)
		if _, err := old.ReadIndex(t.Context()); err != nil {
			t.Fatal(err)
		}
		propose(t, "first", old)
		agree(t, w.up()...)
		var successor *member
		for _, m := range w.up() {
			if m != old {
				successor = m
				w.net.Cut(old.ID(), m.ID())
				w.net.Cut(m.ID(), old.ID())
			}
		}
		if err := w.net.CallElection(successor.ID()); err != nil {
			t.Fatal(err)
		}
		for !successor.Leader().IsSelf {
			time.Sleep(time.Millisecond)
		}
		propose(t, "second", successor)
		synctest.Wait()
		if !old.Leader().IsSelf {
			t.Fatal("the old leader has stepped down too early for this test")
		}
		w.net.Heal() // the read's heartbeats are the first messages that arrive
		if index, err := old.ReadIndex(t.Context()); err == nil {
			t.Errorf("the deposed leader has answered with index %d", index)
		}
	})
}
