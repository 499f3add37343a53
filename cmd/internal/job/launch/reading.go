package launch

import (
	"context"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/steptree"
)

const (
	// regroupEvery is how often the tree of a wide step is checked for too many repairs, such as an upgrade of all agents leaves.
	regroupEvery = time.Minute
	// regroupAbove is the number of streams, in widths, above which the tree is built again. One failed relay adds one width.
	regroupAbove = 4
)

// reading is one arrangement of the calls that read a step's output.
type reading struct {
	*treeCall
	ctx    context.Context
	cancel context.CancelFunc
}

// treeWidth returns the width of a step's tree, or 0 if each node is called directly.
func treeWidth(setting uint32, nodes int) int {
	if setting == 0 || nodes <= int(setting) {
		return 0
	}
	return steptree.Width(setting, nodes)
}

// newReading returns an arrangement without nodes.
func (a *attachment) newReading(parent context.Context, width int) *reading {
	ctx, cancel := context.WithCancel(parent)
	return &reading{ctx: ctx, cancel: cancel, treeCall: &treeCall{
		attachment: a,
		width:      width,
		request:    a.readThroughRelays,
		take:       func(node *nodeReader, event *nodev1.FanOutEvent) bool { return a.takeRelayed(parent, node, event) },
		direct:     func(node *nodeReader) { a.read(ctx, node) },
	}}
}

// readNewNodes begins to read the nodes that nothing reads yet. A tree waits for the step's start, because until then its
// relays may be replaced.
func (a *attachment) readNewNodes() {
	if a.width > 0 && a.placing.Err() == nil && !a.isUnwatched {
		return
	}
	var unread []*nodeReader
	for _, node := range a.order {
		if !node.isRead {
			node.isRead = true
			unread = append(unread, node)
		}
	}
	a.reading.start(a.reading.ctx, unread)
}

// regroup ends all reads, and continues them at their offsets through a new tree. With the width 0 it uses no relays.
func (a *attachment) regroup(ctx context.Context, width int) {
	var unfinished []*nodeReader
	for _, node := range a.order {
		if node.isRead && !node.done {
			unfinished = append(unfinished, node)
		}
	}
	previous, next := a.reading, a.newReading(ctx, width)
	a.reading = next
	previous.cancel()
	next.group.Go(func() {
		previous.group.Wait() // only one goroutine may use a node's offsets
		next.start(next.ctx, unfinished)
	})
}

// regroupIfFrayed builds the tree again if repairs have left this process with many connections.
func (a *attachment) regroupIfFrayed(ctx context.Context) {
	if width := a.reading.width; width > 0 && a.reading.streams.Load() > int64(regroupAbove*width) {
		a.regroup(ctx, width)
	}
}

// readThroughRelays returns the request for one branch.
func (a *attachment) readThroughRelays(nodes []*nodeReader) *nodev1.FanOutRequest {
	request := &nodev1.FanOutRequest{Call: &nodev1.FanOutRequest_Read{Read: a.readRequest()}}
	for _, node := range nodes {
		node.isRelayed.Store(true)
		request.Targets = append(request.Targets, &nodev1.FanOutTarget{Address: node.address(), Offsets: node.listOffsets()})
	}
	return request
}

// takeRelayed takes an event of a node that is read through relays, and reports whether the node needs no more reading.
func (a *attachment) takeRelayed(ctx context.Context, node *nodeReader, relayed *nodev1.FanOutEvent) (isDone bool) {
	if node.dropped.Err() != nil {
		return true
	}
	if relayed.Output == nil {
		return false
	}
	exits := a.receive(ctx, node, relayed.Output)
	node.contact.waits()
	if exits == nil || a.placing.Err() == nil && node.mayPrepareAgain(exits) {
		return false
	}
	a.tell(ctx, event{reader: node, exits: exits})
	return true
}
