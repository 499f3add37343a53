package fanout

import (
	"context"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/proto/steptree"
)

// MaxWidth bounds the connections that one call makes an agent open.
const MaxWidth = 1024

// Open sends a request to the agent at an address.
type Open func(ctx context.Context, address string, request *nodev1.FanOutRequest) (nodev1connect.NodeServiceFanOutClientStream, error)

// Take receives events. While it blocks, the nodes send no more.
type Take func(events []*nodev1.FanOutEvent)

// CallBranch makes the call on a run of the request's targets, through the first of them. The events have the indexes of
// the whole request. It returns when every target of the run has its result, or when ctx ends.
func CallBranch(ctx context.Context, open Open, request *nodev1.FanOutRequest, run steptree.Run, take Take) {
	b := branch{first: uint32(run.First), hasResult: make([]bool, run.End-run.First)}
	b.receive(ctx, open, &nodev1.FanOutRequest{Call: request.Call, Targets: request.Targets[run.First:run.End], Width: request.Width}, take)
	if missing := b.missingResults(); len(missing) > 0 && ctx.Err() == nil {
		take(missing)
	}
}

// branch is the state of one call to a relay.
type branch struct {
	first     uint32
	hasResult []bool
}

// receive passes events on until the stream ends. Why it has ended does not matter: a direct call will tell.
func (b *branch) receive(ctx context.Context, open Open, request *nodev1.FanOutRequest, take Take) {
	stream, err := open(ctx, request.Targets[0].GetAddress(), request)
	if err != nil {
		return
	}
	defer stream.Close()
	for {
		response, err := stream.Receive()
		if err != nil {
			return
		}
		take(b.accept(response.GetEvents()))
	}
}

// accept renumbers events, and drops those about nodes that the relay was not asked for, or that have their result.
func (b *branch) accept(events []*nodev1.FanOutEvent) []*nodev1.FanOutEvent {
	accepted := events[:0]
	for _, event := range events {
		if int(event.Target) >= len(b.hasResult) || b.hasResult[event.Target] {
			continue
		}
		b.hasResult[event.Target] = event.Result != nodev1.FanOutEvent_RESULT_UNSPECIFIED
		event.Target += b.first
		accepted = append(accepted, event)
	}
	return accepted
}

// missingResults blames the relay alone for the end of its stream.
func (b *branch) missingResults() []*nodev1.FanOutEvent {
	var events []*nodev1.FanOutEvent
	for i, hasResult := range b.hasResult {
		if hasResult {
			continue
		}
		result := nodev1.FanOutEvent_RESULT_UNREACHED
		if i == 0 {
			result = nodev1.FanOutEvent_RESULT_FAILED
		}
		events = append(events, &nodev1.FanOutEvent{Target: b.first + uint32(i), Result: result})
	}
	return events
}
