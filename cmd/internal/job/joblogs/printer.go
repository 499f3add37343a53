package joblogs

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/cmd/internal/job/wholelines"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

const (
	// longPollS is below the delay after which the client would ask a second controller too.
	longPollS = 4
	// roundPause separates the looks at several streams that had nothing new.
	roundPause = 250 * time.Millisecond
	// maxLabeledLine bounds what is held back until a line is complete.
	maxLabeledLine = 64 << 10
)

// ErrNotStarted says that the step has not started, or never did.
var ErrNotStarted = errors.New("the step has not started")

// Printer prints the output of one step, attempt after attempt.
type Printer struct {
	// Logs is the controllers' service.
	Logs apiv1connect.LogServiceClient
	// Job and Step say whose output.
	Job, Step uint32
	// Rank selects one task; nil means all.
	Rank *uint32
	// Label puts the task's rank before each line.
	Label bool
	// Prefix is put before each line.
	Prefix string
	// Tail limits each stream to so many of the lines that it already has; nil means all. It is cleared by its first use.
	Tail *uint32
	// Truncates says that each attempt begins the output files anew.
	Truncates bool
	// Stdout and Stderr get the tasks' streams. Stderr also gets notes.
	Stdout, Stderr io.Writer

	isFollowing bool
	// printed is how much of each output file earlier attempts have printed.
	printed map[string]uint64
	// lines is set while the unlabelled output of several tasks is followed.
	lines *wholelines.Joiner
	// writeErr is the first write that failed.
	writeErr error
}

// stream is one stream of one task.
type stream struct {
	request *apiv1.ReadLogRequest
	path    string
	ended   bool
	// partial is the beginning of a line that waits for its end and label.
	partial []byte
}

// Skip leaves out the beginning of an output file, which has been printed already.
func (p *Printer) Skip(path string, size uint64) {
	if path == "" || p.Truncates {
		return
	}
	if p.printed == nil {
		p.printed = map[string]uint64{}
	}
	p.printed[path] = size
}

// Print prints what an attempt has written so far; 0 means the latest attempt.
func (p *Printer) Print(ctx context.Context, attempt uint32) error {
	streams, err := p.findStreams(ctx, attempt)
	if err != nil {
		return err
	}
	for _, s := range streams {
		size := uint64(0)
		for first := true; first || s.request.Offset < size; first = false {
			piece, err := p.printPiece(ctx, s)
			if err != nil {
				return err
			}
			if first {
				size = piece.Size
			}
			if len(piece.Data) == 0 {
				break
			}
		}
		if err := p.write(s, nil, true); err != nil {
			return err
		}
	}
	return nil
}

// Follow prints an attempt's output until its step has ended. It waits for a node that does not answer while the step runs.
func (p *Printer) Follow(ctx context.Context, attempt uint32) error {
	p.isFollowing = true
	streams, err := p.findStreams(ctx, attempt)
	if err != nil {
		return err
	}
	if len(streams) == 1 {
		streams[0].request.WaitS = longPollS
	}
	hasSeveralTasks := streams[0].request.Rank != streams[len(streams)-1].request.Rank
	if p.Label || p.Prefix != "" || !hasSeveralTasks {
		return p.followStreams(ctx, streams)
	}
	p.lines = wholelines.New(p.Stdout, p.Stderr, p.put)
	err = p.followStreams(ctx, streams)
	p.lines.Flush()
	p.lines = nil
	return cmp.Or(err, p.writeErr)
}

func (p *Printer) followStreams(ctx context.Context, streams []*stream) error {
	lastRound := time.Now()
	for {
		isOpen, hasMoved, err := p.printRound(ctx, streams)
		if err != nil || !isOpen {
			return err
		}
		if p.lines != nil {
			// A slow round counts no more than a pause: the end of a line can be read only in the next round.
			p.lines.Advance(min(time.Since(lastRound), roundPause))
			lastRound = time.Now()
		}
		if hasMoved || len(streams) == 1 {
			continue
		}
		if !wake.Sleep(ctx, roundPause) {
			return ctx.Err()
		}
	}
}

func (p *Printer) read(ctx context.Context, request *apiv1.ReadLogRequest) (*apiv1.ReadLogResponse, error) {
	for {
		piece, err := p.Logs.ReadLog(ctx, request)
		isNodeAway := errdetail.Reason(err) == rpc.ReasonLogUnavailable && connect.CodeOf(err) == connect.CodeUnavailable
		if !isNodeAway || !p.isFollowing {
			return piece, err
		}
		if !wake.Sleep(ctx, roundPause) {
			return nil, ctx.Err()
		}
	}
}

func (p *Printer) printRound(ctx context.Context, streams []*stream) (isOpen, hasMoved bool, err error) {
	for _, s := range streams {
		if s.ended {
			continue
		}
		piece, err := p.printPiece(ctx, s)
		if err != nil {
			return false, false, err
		}
		isOpen = isOpen || !s.ended
		hasMoved = hasMoved || len(piece.Data) > 0
	}
	return isOpen, hasMoved, nil
}

// findStreams lists the streams that go to different files. It prints nothing, so that the caller can still read from the nodes instead.
func (p *Printer) findStreams(ctx context.Context, attempt uint32) ([]*stream, error) {
	firstRank := uint32(0)
	if p.Rank != nil {
		firstRank = *p.Rank
	}
	first, err := p.read(ctx, p.probe(attempt, firstRank, false))
	for err == nil && p.isFollowing && first.Attempt == 0 && !first.GetEnd() {
		request := p.probe(attempt, firstRank, false)
		request.WaitS = longPollS
		first, err = p.read(ctx, request)
	}
	if err != nil {
		return nil, err
	}
	if first.Attempt == 0 {
		return nil, ErrNotStarted
	}
	endRank := max(first.Tasks, 1)
	if p.Rank != nil {
		endRank = firstRank + 1
	}
	var streams []*stream
	seen := map[string]bool{}
	for rank := firstRank; rank < endRank; rank++ {
		for _, stderr := range []bool{false, true} {
			request := p.probe(first.Attempt, rank, stderr)
			piece, err := p.read(ctx, request)
			if err != nil {
				return nil, err
			}
			file := piece.Node + ":" + piece.Path
			if piece.Path != "" && seen[file] {
				continue
			}
			seen[file] = true
			request.MaxBytes, request.Offset = 0, p.printed[piece.Path]
			if p.Tail != nil && *p.Tail == 0 {
				request.Offset = piece.Size
			} else if p.Tail != nil {
				request.Offset, request.TailLines = 0, *p.Tail
			}
			streams = append(streams, &stream{request: request, path: piece.Path})
		}
	}
	p.Tail = nil
	return streams, nil
}

func (p *Printer) probe(attempt, rank uint32, stderr bool) *apiv1.ReadLogRequest {
	return &apiv1.ReadLogRequest{JobId: p.Job, StepId: &p.Step, Attempt: attempt, Rank: rank, Stderr: stderr, Raw: true, MaxBytes: 1}
}

func (p *Printer) printPiece(ctx context.Context, s *stream) (*apiv1.ReadLogResponse, error) {
	piece, err := p.read(ctx, s.request)
	if err != nil {
		return nil, err
	}
	if piece.Offset > s.request.Offset && s.request.TailLines == 0 {
		fmt.Fprintf(p.Stderr, "muster: task %d: %d bytes of output are missing: the spool keeps only the tail of output that was already read\n",
			s.request.Rank, piece.Offset-s.request.Offset)
	}
	s.request.Offset, s.request.TailLines, s.ended = piece.GetNextOffset(), 0, piece.GetEnd()
	p.Skip(s.path, s.request.Offset)
	return piece, p.write(s, piece.Data, s.ended)
}

// write prints data. With labels or several tasks it holds an incomplete line back, unless isLast is set.
func (p *Printer) write(s *stream, data []byte, isLast bool) error {
	from := wholelines.Source{Rank: s.request.Rank, IsStderr: s.request.Stderr}
	switch {
	case p.Label:
		p.put(from, s.label(fmt.Sprintf("%s%d: ", p.Prefix, s.request.Rank), data, isLast))
	case p.Prefix != "":
		p.put(from, s.label(p.Prefix, data, isLast))
	case p.lines != nil:
		p.lines.Write(from, data)
		if isLast {
			p.lines.End(from)
		}
	default:
		p.put(from, data)
	}
	return p.writeErr
}

func (p *Printer) put(from wholelines.Source, data []byte) {
	if p.writeErr != nil {
		return
	}
	to := p.Stdout
	if from.IsStderr {
		to = p.Stderr
	}
	if _, err := to.Write(data); err != nil {
		p.writeErr = fmt.Errorf("write the output of rank %d: %w", from.Rank, err)
	}
}

func (s *stream) label(prefix string, data []byte, isLast bool) []byte {
	var labeled []byte
	data, s.partial = append(s.partial, data...), nil
	for line := range bytes.Lines(data) {
		text, isComplete := bytes.CutSuffix(line, []byte("\n"))
		if !isComplete && !isLast && len(line) < maxLabeledLine {
			s.partial = line
			break
		}
		labeled = fmt.Appendf(labeled, "%s%s\n", prefix, text)
	}
	return labeled
}
