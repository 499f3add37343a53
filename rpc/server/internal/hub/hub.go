package hub

import (
	"context"
	"sync"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
)

// Hub wakes long polls by what has changed: one goroutine follows the publications, so that thousands of held Syncs do
// not look at each of them.
//
// Invariant: a waiter that registers and then looks at the newest view misses nothing: every change after that view is
// in a publication that the hub has yet to see.
type Hub struct {
	replica core.Replica

	mu    sync.Mutex
	nodes map[uint32]map[*waiter]struct{}
	jobs  map[uint32]map[*waiter]struct{}
	last  *apiv1.Revision // up to which everybody concerned was woken
}

// waiter is woken by a call of a function that does not block.
type waiter struct {
	notify func()
}

// New returns a hub that follows a replica once it runs.
func New(r core.Replica) *Hub {
	return &Hub{replica: r, nodes: map[uint32]map[*waiter]struct{}{}, jobs: map[uint32]map[*waiter]struct{}{}}
}

// Node registers for changes of what a node shall do; call the returned function when done.
func (h *Hub) Node(number uint32) (woken <-chan struct{}, done func()) { return h.add(h.nodes, number) }

// Job registers for changes of a job, its attempts and steps.
func (h *Hub) Job(id uint32) (woken <-chan struct{}, done func()) { return h.add(h.jobs, id) }

// OnNode is Node for a caller that has no goroutine to wait with.
func (h *Hub) OnNode(number uint32, notify func()) (done func()) {
	return h.register(h.nodes, number, &waiter{notify: notify})
}

func (h *Hub) add(table map[uint32]map[*waiter]struct{}, key uint32) (woken <-chan struct{}, done func()) {
	signal := wake.NewSignal()
	return signal, h.register(table, key, &waiter{notify: signal.Notify})
}

func (h *Hub) register(table map[uint32]map[*waiter]struct{}, key uint32, w *waiter) (done func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if table[key] == nil {
		table[key] = map[*waiter]struct{}{}
	}
	table[key][w] = struct{}{}
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(table[key], w)
		if len(table[key]) == 0 {
			delete(table, key)
		}
	}
}

// Run follows the publications until ctx ends.
func (h *Hub) Run(ctx context.Context) {
	h.wakeEveryWaiter() // a panic may have cut a publication short
	for {
		changed := h.replica.Changed() // before View, so that no publication is missed
		h.publish(h.replica.View())
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// publish wakes whoever waits for something that changed since the view before.
func (h *Hub) publish(view *fsm.View) {
	h.mu.Lock()
	defer h.mu.Unlock()
	last := h.last
	h.last = view.Revision()
	if records.CompareRevisions(last, view.Revision()) == 0 {
		return
	}
	changes, known := view.ChangedSince(last)
	if !known { // after a restored snapshot: everybody looks
		wakeAll(h.nodes)
		wakeAll(h.jobs)
		return
	}
	if len(h.nodes) > 0 {
		for number := range view.NodesTouchedSince(last) {
			for w := range h.nodes[number] {
				w.notify()
			}
		}
	}
	asked := map[*apiv1.Attempt]bool{}
	for change := range changes {
		if change.Kind == fsm.ChangeNode {
			h.publishSuspect(view, change.Node, asked)
			continue
		}
		for w := range h.jobs[change.Job] {
			w.notify()
		}
	}
}

// publishSuspect wakes the gang peers of a node that fell silent: they are asked whether they reach it.
func (h *Hub) publishSuspect(view *fsm.View, number uint32, asked map[*apiv1.Attempt]bool) {
	if !view.Node(number).GetSuspect() || len(h.nodes) == 0 {
		return
	}
	for attempt := range view.NodeAttempts(number) {
		if asked[attempt] {
			continue
		}
		asked[attempt] = true
		for _, group := range attempt.Placement.GetGroups() {
			for _, peer := range group.Nodes {
				for w := range h.nodes[peer] {
					w.notify()
				}
			}
		}
	}
}

func (h *Hub) wakeEveryWaiter() {
	h.mu.Lock()
	defer h.mu.Unlock()
	wakeAll(h.nodes)
	wakeAll(h.jobs)
}

func wakeAll(table map[uint32]map[*waiter]struct{}) {
	for _, waiters := range table {
		for w := range waiters {
			w.notify()
		}
	}
}
