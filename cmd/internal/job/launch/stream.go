package launch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// source names one stream of one task.
type source struct {
	rank   uint32
	stream nodev1.OutputStream
}

// read copies the output of one node until the exits of its tasks are known.
func (a *attachment) read(ctx context.Context, reader *nodeReader) {
	offsets := a.skipped(reader)
	retry := wake.NewBackoff(retryFirst, retryMost)
	for ctx.Err() == nil {
		placed := a.placing.Err() != nil
		exits, progress, err := a.readOnce(ctx, reader, offsets)
		// A lease keeper listens only while its agent is away, so its absence would hide why the agent cannot be reached.
		if isKeeperAbsent := reader.atKeeper.Load() && !progress && err != nil && errdetail.Of(err) == nil; isKeeperAbsent {
			reader.contact.waits()
		} else {
			reader.contact.broke(err)
		}
		switch {
		case exits != nil && !placed && !reader.started.Load() && (exits[0].GetEndedBySupervisor() || unprepared(exits[0])):
			// Another node may take the place of this one, or this one prepare again beside another.
			wake.Sleep(a.placing, retry.NextBackOff())
			continue
		case exits != nil:
			a.tell(ctx, event{reader: reader, exits: exits})
			return
		case ctx.Err() != nil:
			return
		case err != nil && refused(err):
			a.tell(ctx, event{err: err})
			return
		}
		if progress {
			retry.Reset()
		}
		if err != nil && errdetail.Of(err) == nil { // nobody answered there
			reader.switchAddress()
		}
		wake.Sleep(ctx, retry.NextBackOff())
	}
}

// beyond is an offset that no output reaches: a stream read from there sends nothing but its end.
const beyond = uint64(1) << 62

// skipped are the offsets to begin at: beyond everything for streams that nobody wants to see.
func (a *attachment) skipped(reader *nodeReader) map[source]uint64 {
	offsets := map[source]uint64{}
	for _, rank := range reader.ranks {
		for _, stream := range []nodev1.OutputStream{nodev1.OutputStream_OUTPUT_STREAM_STDOUT, nodev1.OutputStream_OUTPUT_STREAM_STDERR} {
			if at := (source{rank, stream}); !a.wanted(at) {
				offsets[at] = beyond
			}
		}
	}
	return offsets
}

// readOnce follows one connection. It returns the exits when they came, and whether anything came at all.
func (a *attachment) readOnce(ctx context.Context, reader *nodeReader, offsets map[source]uint64) (exits []*apiv1.TaskExit, progress bool, err error) {
	request := &nodev1.ReadOutputRequest{
		JobId: a.options.Job, Attempt: a.options.Attempt, StepId: a.options.Step,
		Follow: true, Launcher: a.options.Launcher, WaitMs: uint32(stepWait.Milliseconds()),
	}
	for at, offset := range offsets {
		request.Offsets = append(request.Offsets, &nodev1.OutputOffset{Rank: at.rank, Stream: at.stream, Offset: offset})
	}
	stream, err := a.cluster.Node(reader.address()).ReadOutput(ctx, request)
	if err != nil {
		return nil, false, err
	}
	defer stream.Close()
	for {
		reader.contact.waits()
		piece, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			return nil, progress, nil
		}
		if err != nil {
			return nil, progress, err
		}
		progress = true
		reader.contact.came()
		switch {
		case len(piece.GetExits()) > 0:
			return piece.GetExits(), true, nil
		case piece.GetStarted():
			a.options.Trace.Mark("started on " + reader.share.GetNode())
			reader.started.Store(true)
			a.started()
			a.tell(ctx, event{reader: reader, started: true})
			continue
		case len(piece.GetEnded()) > 0:
			a.tell(ctx, event{reader: reader, ended: piece.GetEnded()})
			continue
		}
		a.started()
		a.print(reader, piece, offsets)
	}
}

// print writes a piece, less what was written before, and moves the offset.
func (a *attachment) print(reader *nodeReader, piece *nodev1.ReadOutputResponse, offsets map[source]uint64) {
	at := source{rank: piece.GetRank(), stream: piece.GetStream()}
	if !a.wanted(at) {
		return
	}
	data, have := piece.GetData(), offsets[at]
	switch begin := piece.GetOffset(); {
	case begin > have && have == 0 && !a.options.Launcher:
		a.printer.message("task %d: the first %d bytes of output were delivered to srun and are not kept on the node", at.rank, begin)
	case begin > have:
		reader.contact.mu.Lock()
		reader.contact.missing = true
		reader.contact.mu.Unlock()
		a.printer.message("error: task %d: %d bytes of output are missing", at.rank, begin-have)
	case begin+uint64(len(data)) <= have:
		data = nil
	default:
		data = data[have-begin:]
	}
	if end := piece.GetOffset() + uint64(len(piece.GetData())); end > have {
		offsets[at] = end
	}
	a.printer.write(at, data)
	if piece.GetEnd() {
		a.printer.end(at)
	}
}

// wanted tells whether a stream of a task is printed.
func (a *attachment) wanted(at source) bool {
	only, none := a.options.OnlyStdout, a.options.NoStdout
	if at.stream == nodev1.OutputStream_OUTPUT_STREAM_STDERR {
		only, none = a.options.OnlyStderr, a.options.NoStderr
	}
	return !none && (only == nil || *only == at.rank)
}

// refused tells whether asking an agent again is pointless.
func refused(err error) bool {
	switch connect.CodeOf(err) {
	case connect.CodePermissionDenied, connect.CodeInvalidArgument, connect.CodeUnimplemented:
		return true
	}
	return false
}

// feed sends stdin to the tasks, a piece at a time; the next is read when all nodes have taken the one before.
func (a *attachment) feed(ctx context.Context) {
	buffer := make([]byte, inputPiece)
	offset := uint64(0)
	isTerminal := OpenTerminal(a.options.Stdin) != nil
	for ctx.Err() == nil {
		n, err := readInput(ctx, a.options.Stdin, buffer)
		if isInputFailure(err) && !isTerminal && ctx.Err() == nil {
			a.tell(ctx, event{err: fmt.Errorf("%w: %w", ErrInput, err)})
			return
		}
		if n > 0 || err != nil {
			a.targetsMu.Lock()
			targets := slices.Clone(a.targets)
			a.targetsMu.Unlock()
			var group sync.WaitGroup
			for _, node := range targets {
				group.Go(func() { a.input(ctx, node, offset, buffer[:n], err != nil) })
			}
			group.Wait()
			offset += uint64(n)
		}
		if err != nil {
			return
		}
	}
}

// input gives one piece to one node, again and again until it is taken, refused, or the attachment ends.
func (a *attachment) input(ctx context.Context, node *nodeReader, offset uint64, data []byte, end bool) {
	if len(data) > 0 {
		node.unanswered.Store(&inputByte{offset, data[0]})
	}
	retry := wake.NewBackoff(retryFirst, retryMost)
	for ctx.Err() == nil {
		if a.offerInput(ctx, node, offset, data, end) {
			node.unanswered.Store(nil)
			return
		}
		wake.Sleep(ctx, retry.NextBackOff())
	}
}

// offerInput reports whether the node has answered for good: the piece is taken or refused, or its tasks have ended.
func (a *attachment) offerInput(ctx context.Context, node *nodeReader, offset uint64, data []byte, end bool) bool {
	_, err := a.cluster.Node(node.address()).WriteInput(ctx, &nodev1.WriteInputRequest{
		JobId: a.options.Job, Attempt: a.options.Attempt, StepId: a.options.Step, Offset: offset, Data: data, End: end,
	})
	isCut := connect.CodeOf(err) == connect.CodeDataLoss
	if isCut && !a.inputCut.Swap(true) {
		a.printer.message("error: %s", errdetail.Sentence(err))
	}
	return err == nil || isCut || refused(err) || connect.CodeOf(err) == connect.CodeFailedPrecondition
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
	var group sync.WaitGroup
	for _, node := range a.nodes {
		if first := node.unanswered.Load(); first != nil && len(node.exits) > 0 {
			group.Go(func() { a.offerInput(ctx, node, first.offset, []byte{first.value}, false) })
		}
	}
	group.Wait()
}
