package hub

import "testing"

func TestAWaiterIsKeptUntilItIsDone(t *testing.T) {
	h := New(nil)
	wake, done := h.Node(1)
	for range 2 {
		wakeAll(h.nodes)
		if len(wake) != 1 {
			t.Fatal("the waiter was not woken")
		}
		<-wake
	}
	if done(); len(h.nodes) != 0 {
		t.Errorf("%d nodes wait", len(h.nodes))
	}
}
