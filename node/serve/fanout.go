package serve

import (
	"bytes"
	"context"
	"fmt"
	"sync"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/proto/steptree"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/fanout"
)

// AgentCaller is implemented by a Host that can call other agents for a user. Without it the node is only a leaf.
type AgentCaller interface {
	// FanOut sends a request with the user's Authorization header, and without the node's certificate.
	FanOut(ctx context.Context, authorization, address string, request *nodev1.FanOutRequest) (nodev1connect.NodeServiceFanOutClientStream, error)
}

// FanOut makes a call on this node, passes it on to the other targets, and merges the answers.
func (s *nodeService) FanOut(ctx context.Context, req *nodev1.FanOutRequest, stream nodev1connect.NodeServiceFanOutServerStream) error {
	if err := s.checkFanOut(ctx, req); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// The channel has no buffer, so the branches take turns, and a slow reader slows the nodes down.
	merged := make(chan []*nodev1.FanOutEvent)
	take := func(events []*nodev1.FanOutEvent) {
		select {
		case merged <- events:
		case <-ctx.Done():
		}
	}
	var branches sync.WaitGroup
	branches.Go(func() { s.callHere(ctx, req, take) })
	for _, run := range (steptree.Run{First: 1, End: len(req.Targets)}).Split(int(req.Width)) {
		branches.Go(func() { fanout.CallBranch(ctx, s.openAsCaller(ctx), req, run, take) })
	}
	go func() {
		branches.Wait()
		close(merged)
	}()
	var err error
	for events := range merged {
		if err != nil {
			continue // until the branches have ended
		}
		if err = stream.Send(&nodev1.FanOutResponse{Events: addWaiting(events, merged)}); err != nil {
			cancel()
		}
	}
	return err
}

// checkFanOut lets a node relay only for one who may read that step here. Each target checks the call again.
func (s *nodeService) checkFanOut(ctx context.Context, req *nodev1.FanOutRequest) error {
	var call interface {
		GetJobId() uint32
		GetAttempt() uint32
		GetStepId() uint32
	} = req.GetRead()
	if req.GetWrite() != nil {
		call = req.GetWrite()
	}
	about := subject(call.GetJobId(), call.GetStepId())
	if req.Call == nil || len(req.Targets) == 0 || req.Width == 0 || req.Width > fanout.MaxWidth {
		return rpc.Refuse(connect.CodeInvalidArgument, rpc.ReasonRequestMalformed, about,
			fmt.Sprintf("a fan-out needs a call, at least one target, and a width of 1 to %d", fanout.MaxWidth))
	}
	if _, canRelay := s.host.(AgentCaller); !canRelay && len(req.Targets) > 1 {
		return rpc.Refuse(connect.CodeUnimplemented, "NO_RELAY", about, "this node calls no other agents; call them directly")
	}
	_, err := s.await(ctx, call.GetJobId(), call.GetAttempt(), call.GetStepId(), 0)
	return err
}

// openAsCaller returns a way to call other agents with the token of the call in ctx.
func (s *nodeService) openAsCaller(ctx context.Context) fanout.Open {
	info, _ := connect.CallInfoForServerContext(ctx) // the guard has found the token there
	authorization := info.RequestHeader().Get("Authorization")
	return func(ctx context.Context, address string, request *nodev1.FanOutRequest) (nodev1connect.NodeServiceFanOutClientStream, error) {
		return s.host.(AgentCaller).FanOut(ctx, authorization, address, request)
	}
}

// callHere makes the call on this node, which is the first target.
func (s *nodeService) callHere(ctx context.Context, req *nodev1.FanOutRequest, take fanout.Take) {
	var err error
	if write := req.GetWrite(); write != nil {
		_, err = s.WriteInput(ctx, write)
		if connect.CodeOf(err) == connect.CodeFailedPrecondition { // the tasks have ended
			err = nil
		}
	} else {
		read := proto.CloneOf(req.GetRead())
		read.Offsets = req.Targets[0].GetOffsets()
		err = s.readOutput(ctx, read, func(piece *nodev1.ReadOutputResponse) error {
			piece.Data = bytes.Clone(piece.Data) // the reader fills its buffer again
			take([]*nodev1.FanOutEvent{{Output: piece}})
			return ctx.Err()
		})
	}
	result := nodev1.FanOutEvent_RESULT_DONE
	if err != nil {
		result = nodev1.FanOutEvent_RESULT_FAILED
	}
	take([]*nodev1.FanOutEvent{{Result: result}})
}

// addWaiting appends events that are ready, while the message is smaller than a piece. A message costs more than an event.
func addWaiting(events []*nodev1.FanOutEvent, waiting <-chan []*nodev1.FanOutEvent) []*nodev1.FanOutEvent {
	for size := sizeOf(events); size < maxPiece; {
		select {
		case more, isOpen := <-waiting:
			if !isOpen {
				return events
			}
			events, size = append(events, more...), size+sizeOf(more)
		default:
			return events
		}
	}
	return events
}

func sizeOf(events []*nodev1.FanOutEvent) int {
	return proto.Size(&nodev1.FanOutResponse{Events: events})
}
