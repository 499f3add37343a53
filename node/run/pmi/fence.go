package pmi

import (
	"context"
	"fmt"
	"time"
)

// contributor is a source of data for a member's fences: the node's own tasks, or the subtree of a child.
type contributor struct {
	hasContributed bool
	data           []byte
	// gone says why it will take part in no further fence; nil if it may.
	gone *departed
}

// gathering is the state of a member's fences. Only the fence after done can be open, because no node enters a fence before
// it has the result of the last one.
type gathering struct {
	own contributor
	// contributors are own and the children. A subtree is a run of nodes, so this is the order of nodes.
	contributors []*contributor
	// count and size are those of the contributions to the open fence, and opened is the time of the first.
	count, size int
	opened      time.Time
	// joined is the contribution of the whole subtree, with its number, while it waits for the result.
	joined []byte
	// waiter gets the result for the node's own tasks.
	waiter chan []byte
	// done is the last complete fence. result is what it brought, with its number, for a child that has missed it.
	done   uint64
	result []byte
}

func (g *gathering) isOpen() bool { return g.count > 0 }

// join makes one contribution of all.
func (g *gathering) join() {
	g.joined = beginNumbered(g.done+1, g.size)
	for _, c := range g.contributors {
		g.joined = append(g.joined, c.data...)
		c.data = nil
	}
}

// Gather contributes mine to a fence, and returns the contributions of all nodes, joined in the order of nodes. Fences are
// numbered from 1 and come one after the other. The caller must not change the result.
func (m *Member) Gather(ctx context.Context, fence uint64, mine []byte) ([]byte, error) {
	if len(mine) > maxPart {
		return nil, fmt.Errorf("this node's MPI processes put more than %d MiB of addresses between two barriers", maxPart>>20)
	}
	waiter := make(chan []byte, 1)
	m.mu.Lock()
	m.noteUse()
	m.fence.waiter = waiter
	err := m.contribute(&m.fence.own, fence, mine)
	m.mu.Unlock()
	if err != nil {
		return nil, err
	}
	select {
	case result := <-waiter:
		return result, nil
	case <-m.closing:
		return nil, ErrEnded
	case <-ctx.Done():
		return nil, fmt.Errorf("waiting for the other nodes at fence %d: %w", fence, ctx.Err())
	}
}

// contribute notes a contribution; a repeated one changes nothing. With the last one, the root completes the fence, and any
// other node passes all to its parent. m.mu is held.
func (m *Member) contribute(from *contributor, fence uint64, data []byte) error {
	g := &m.fence
	if fence != g.done+1 {
		return fmt.Errorf("a contribution to fence %d; the last complete one is %d", fence, g.done)
	}
	if from.hasContributed {
		return nil
	}
	if g.size+len(data) > maxStore {
		m.failf("the MPI processes put more than %d MiB of addresses between two barriers", maxStore>>20)
		return nil
	}
	from.hasContributed, from.data = true, data
	g.count++
	g.size += len(data)
	if g.count == 1 {
		g.opened = time.Now()
		m.checkDepartures()
		m.checkDeadlines()
	}
	if g.count < len(g.contributors) {
		return nil
	}
	g.join()
	if m.isRoot() {
		m.complete(g.joined)
	} else {
		m.parent.link.send(kindPart, g.joined)
	}
	return nil
}

// complete ends the open fence with its numbered result, and passes that down. m.mu is held.
func (m *Member) complete(result []byte) {
	g := &m.fence
	g.done++
	g.count, g.size, g.joined = 0, 0, nil
	for _, c := range g.contributors {
		c.hasContributed = false
	}
	if len(m.children.all) > 0 {
		g.result = result
		m.children.sendToAll(kindResult, result)
	}
	g.waiter <- result[fenceNumberSize:] // it takes one
	g.waiter = nil
	m.checkDepartures()
}
