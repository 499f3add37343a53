package launch

import (
	"context"
	"errors"
	"io"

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

// read copies the output of one node, without relays, until the exits of its tasks are known.
func (a *attachment) read(ctx context.Context, reader *nodeReader) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(reader.dropped, cancel)()
	reader.isRelayed.Store(false)
	retry := wake.NewBackoff(retryFirst, retryMost)
	for ctx.Err() == nil {
		placed := a.placing.Err() != nil
		exits, progress, err := a.readOnce(ctx, reader)
		// A lease keeper listens only while its agent is away, so its absence would hide why the agent cannot be reached.
		if isKeeperAbsent := reader.atKeeper.Load() && !progress && err != nil && errdetail.Of(err) == nil; isKeeperAbsent {
			reader.contact.waits()
		} else {
			reader.contact.broke(err)
		}
		switch {
		case exits != nil && !placed && reader.mayPrepareAgain(exits):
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

// mayPrepareAgain reports whether exits are not final while the step is being placed: another node may take the place of this
// one, or this one prepare again beside another.
func (r *nodeReader) mayPrepareAgain(exits []*apiv1.TaskExit) bool {
	return !r.started.Load() && (exits[0].GetEndedBySupervisor() || unprepared(exits[0]))
}

// beyond is an offset that no output reaches: a stream read from there sends nothing but its end.
const beyond = uint64(1) << 62

// skipped are the offsets to begin at: beyond everything for streams that nobody wants to see.
func (a *attachment) skipped(ranks []uint32) map[source]uint64 {
	offsets := map[source]uint64{}
	for _, rank := range ranks {
		for _, stream := range []nodev1.OutputStream{nodev1.OutputStream_OUTPUT_STREAM_STDOUT, nodev1.OutputStream_OUTPUT_STREAM_STDERR} {
			if at := (source{rank, stream}); !a.wanted(at) {
				offsets[at] = beyond
			}
		}
	}
	return offsets
}

func (a *attachment) readRequest() *nodev1.ReadOutputRequest {
	return &nodev1.ReadOutputRequest{
		JobId: a.options.Job, Attempt: a.options.Attempt, StepId: a.options.Step, Follow: true, Launcher: a.options.Launcher,
	}
}

func (r *nodeReader) listOffsets() []*nodev1.OutputOffset {
	var list []*nodev1.OutputOffset
	for at, offset := range r.offsets {
		list = append(list, &nodev1.OutputOffset{Rank: at.rank, Stream: at.stream, Offset: offset})
	}
	return list
}

// readOnce follows one connection. It returns the exits when they came, and whether anything came at all.
func (a *attachment) readOnce(ctx context.Context, reader *nodeReader) (exits []*apiv1.TaskExit, progress bool, err error) {
	request := a.readRequest()
	request.Offsets, request.WaitMs = reader.listOffsets(), uint32(stepWait.Milliseconds())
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
		if exits := a.receive(ctx, reader, piece); exits != nil {
			return exits, true, nil
		}
	}
}

// receive takes one message of a node. It returns the exits of all the node's tasks, if the message has them.
func (a *attachment) receive(ctx context.Context, reader *nodeReader, piece *nodev1.ReadOutputResponse) []*apiv1.TaskExit {
	reader.contact.came()
	switch {
	case len(piece.GetExits()) > 0:
		return piece.GetExits()
	case piece.GetStarted():
		a.options.Trace.Mark("started on " + reader.share.GetNode())
		reader.started.Store(true)
		a.started()
		a.tell(ctx, event{reader: reader, started: true})
	case len(piece.GetEnded()) > 0:
		a.tell(ctx, event{reader: reader, ended: piece.GetEnded()})
	default:
		a.started()
		a.print(reader, piece)
	}
	return nil
}

// print writes a piece, less what was written before, and moves the offset.
func (a *attachment) print(reader *nodeReader, piece *nodev1.ReadOutputResponse) {
	at := source{rank: piece.GetRank(), stream: piece.GetStream()}
	if !a.wanted(at) {
		return
	}
	data, have := piece.GetData(), reader.offsets[at]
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
		reader.offsets[at] = end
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
