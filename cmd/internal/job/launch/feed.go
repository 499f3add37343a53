package launch

import (
	"context"
	"fmt"
	"math/rand/v2"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/ops/host/wake"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// firstGuestOffset is where the offsets of writers other than the step's launcher begin; see WriteInputRequest.
const firstGuestOffset = 1 << 63

// feed sends stdin to the tasks, a piece at a time; the next is read when all nodes have taken the one before.
func (a *attachment) feed(ctx context.Context) {
	buffer := make([]byte, inputPiece)
	offset := uint64(0)
	if a.options.IsGuest {
		offset = firstGuestOffset + rand.Uint64N(1<<62)
	}
	isTerminal := OpenTerminal(a.options.Stdin) != nil
	for ctx.Err() == nil {
		n, err := readInput(ctx, a.options.Stdin, buffer)
		if isInputFailure(err) && !isTerminal && ctx.Err() == nil {
			a.tell(ctx, event{err: fmt.Errorf("%w: %w", ErrInput, err)})
			return
		}
		if isEnd := err != nil && !a.options.IsGuest; n > 0 || isEnd {
			a.input(ctx, a.writeRequest(offset, buffer[:n], isEnd))
			offset += uint64(n)
		}
		if err != nil {
			return
		}
	}
}

func (a *attachment) writeRequest(offset uint64, data []byte, isEnd bool) *nodev1.WriteInputRequest {
	return &nodev1.WriteInputRequest{
		JobId: a.options.Job, Attempt: a.options.Attempt, StepId: a.options.Step, Offset: offset, Data: data, End: isEnd,
	}
}

// input gives one piece to each node that takes stdin, again and again until it is taken, refused, or the attachment ends.
func (a *attachment) input(ctx context.Context, piece *nodev1.WriteInputRequest) {
	a.targetsMu.Lock()
	targets := a.targets
	a.targetsMu.Unlock()
	if len(piece.Data) > 0 {
		first := &inputByte{piece.Offset, piece.Data[0]}
		for _, node := range targets {
			node.unanswered.Store(first)
		}
	}
	a.writeToAll(ctx, targets, piece, func(node *nodeReader) {
		retry := wake.NewBackoff(retryFirst, retryMost)
		for ctx.Err() == nil && !a.offerInput(ctx, node, piece) {
			wake.Sleep(ctx, retry.NextBackOff())
		}
	})
}

// writeToAll returns when each node has taken a piece through the tree, or direct has returned for it.
func (a *attachment) writeToAll(ctx context.Context, nodes []*nodeReader, piece *nodev1.WriteInputRequest, direct func(*nodeReader)) {
	call := &treeCall{attachment: a, width: a.width, direct: direct}
	call.request = func(branch []*nodeReader) *nodev1.FanOutRequest {
		request := &nodev1.FanOutRequest{Call: &nodev1.FanOutRequest_Write{Write: piece}}
		for _, node := range branch {
			request.Targets = append(request.Targets, &nodev1.FanOutTarget{Address: node.address()})
		}
		return request
	}
	call.take = func(node *nodeReader, relayed *nodev1.FanOutEvent) bool {
		isDone := relayed.Result == nodev1.FanOutEvent_RESULT_DONE
		if isDone {
			node.unanswered.Store(nil)
		}
		return isDone
	}
	call.start(ctx, nodes)
	call.group.Wait()
}

// offerInput reports whether the node has answered for good: the piece is taken or refused, or its tasks have ended.
func (a *attachment) offerInput(ctx context.Context, node *nodeReader, piece *nodev1.WriteInputRequest) bool {
	_, err := a.cluster.Node(node.address()).WriteInput(ctx, piece)
	isCut := connect.CodeOf(err) == connect.CodeDataLoss
	if isCut && !a.inputCut.Swap(true) {
		a.printer.message("error: %s", errdetail.Sentence(err))
	}
	isAnswered := err == nil || isCut || refused(err) || connect.CodeOf(err) == connect.CodeFailedPrecondition
	if isAnswered {
		node.unanswered.Store(nil)
	}
	return isAnswered
}

// inputByte is one byte of stdin, and its position.
type inputByte struct {
	offset uint64
	value  byte
}

// askIfInputWasCut offers the start of each unanswered piece once more, when the tasks have ended. After an outage
// their exits can arrive before the feeder's next try, and tasks that got only a part of their input may have
// succeeded.
func (a *attachment) askIfInputWasCut(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, drainAfterEnd)
	defer cancel()
	waiting := map[inputByte][]*nodeReader{}
	for _, node := range a.order {
		if first := node.unanswered.Load(); first != nil && len(node.exits) > 0 {
			waiting[*first] = append(waiting[*first], node)
		}
	}
	for first, nodes := range waiting {
		piece := a.writeRequest(first.offset, []byte{first.value}, false)
		a.writeToAll(ctx, nodes, piece, func(node *nodeReader) { a.offerInput(ctx, node, piece) })
	}
}
