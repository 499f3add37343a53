package launch

import (
	"context"
	"sync"
	"sync/atomic"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/proto/steptree"
	"github.com/muster-hpc/muster/rpc/fanout"
)

// treeCall makes one call on many nodes through a tree of their agents, and repairs the tree. A node whose call fails is
// called directly from then on, so that every error is retried and explained in one place. The nodes below a failed
// relay get new relays.
type treeCall struct {
	attachment *attachment
	// width is 0 if every node is called directly.
	width int
	// request returns the call for some nodes, with their targets.
	request func(nodes []*nodeReader) *nodev1.FanOutRequest
	// take gets each event of a node, and reports whether the node needs nothing more.
	take func(node *nodeReader, event *nodev1.FanOutEvent) (isDone bool)
	// direct makes the call on one node.
	direct func(node *nodeReader)

	group sync.WaitGroup
	// streams counts the calls that this process has open.
	streams atomic.Int64
}

// start returns at once; group waits for the calls.
func (t *treeCall) start(ctx context.Context, nodes []*nodeReader) {
	width := t.width
	if width == 0 {
		width = len(nodes)
	}
	for _, run := range (steptree.Run{End: len(nodes)}).Split(width) {
		t.streams.Add(1)
		t.group.Go(func() {
			defer t.streams.Add(-1)
			t.attachment.guarded(func() { t.callBranch(ctx, nodes[run.First:run.End]) })
		})
	}
}

// callBranch calls some nodes through the first of them.
func (t *treeCall) callBranch(ctx context.Context, nodes []*nodeReader) {
	if len(nodes) == 1 {
		t.direct(nodes[0])
		return
	}
	request := t.request(nodes)
	request.Width = uint32(min(t.width, fanout.MaxWidth))
	isDone := make([]bool, len(nodes))
	fanout.CallBranch(ctx, t.open, request, steptree.Run{End: len(nodes)}, func(events []*nodev1.FanOutEvent) {
		var unreached []*nodeReader
		for _, event := range events {
			node := nodes[event.Target]
			isDone[event.Target] = isDone[event.Target] || t.take(node, event)
			switch {
			case isDone[event.Target], event.Result == nodev1.FanOutEvent_RESULT_UNSPECIFIED:
			case event.Result == nodev1.FanOutEvent_RESULT_UNREACHED:
				unreached = append(unreached, node)
			default:
				t.start(ctx, []*nodeReader{node})
			}
		}
		t.start(ctx, unreached)
	})
}

func (t *treeCall) open(ctx context.Context, address string, request *nodev1.FanOutRequest) (nodev1connect.NodeServiceFanOutClientStream, error) {
	return t.attachment.cluster.Node(address).FanOut(ctx, request)
}
