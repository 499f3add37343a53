package server

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyTouchedNodesWake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newVirtualCluster(t, 1)
		leader := c.members[0]
		const n = 200
		var waiters []<-chan struct{}
		for i := range n {
			number, _ := c.join(fmt.Sprintf("n%d", i+1))
			w, done := leader.server.hub.Node(number)
			defer done()
			waiters = append(waiters, w)
		}
		id := submitOne(t, c.user(1000, "alice"), "a")
		job, done := leader.server.hub.Job(id)
		defer done()
		// The hub must have seen the joins before the placement is made; a waiter of its own tells.
		settle := func() {
			t.Helper()
			next, done := leader.server.hub.Job(leader.View().NextJobID())
			defer done() // waits until the hub has woken everybody
			submitOne(t, c.user(1000, "alice"), "marker")
			select {
			case <-next:
			case <-time.After(5 * time.Second):
				t.Fatal("the hub does not follow")
			}
		}
		settle()
		for _, w := range append([]<-chan struct{}{job}, waiters...) {
			select {
			case <-w:
			default:
			}
		}
		submitOne(t, c.user(1000, "alice"), "of no concern")
		c.place(id, 3, 5)
		settle()
		for i, w := range waiters {
			select {
			case <-w:
				if i+1 != 3 && i+1 != 5 {
					t.Errorf("node %d was woken", i+1)
				}
			default:
				if i+1 == 3 || i+1 == 5 {
					t.Errorf("node %d was not woken", i+1)
				}
			}
		}
		select {
		case <-job:
		default:
			t.Error("the waiter of the job was not woken")
		}
	})
}
