package supervise

import (
	"io"
	"slices"
	"sync"

	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// maxWaitingInputs bounds the pieces of stdin in memory: one that is being written, and these. Back-pressure holds the rest at the sender.
const maxWaitingInputs = 4

// The launcher's input has offsets from 0. Every other writer, such as sattach, begins at a random offset from firstGuestOffset on, so
// that no writer's bytes are taken for a repetition of another's.
const firstGuestOffset = 1 << 63

// maxGuests bounds the other writers whose repetitions are recognised. The one that has been silent for longest is forgotten.
const maxGuests = 64

// span is what was taken from one writer: the offsets from start up to, but without, end.
type span struct{ start, end uint64 }

func (s span) reaches(offset uint64) bool { return s.start <= offset && offset <= s.end }

// input feeds the stdin pipes of all tasks with one stream, in which the writers' pieces take turns. Only the loop calls its methods.
type input struct {
	pipes []io.WriteCloser
	// taken is the number of the launcher's bytes that all pipes took.
	taken uint64
	// guests are the other writers, the most recent last.
	guests []span
	// ended: nothing follows.
	ended bool
	// writing is the piece that is being written, or nil.
	writing *supervisorv1.Input
	// done is told when the piece is written; it has room for one.
	done    chan struct{}
	waiting []request
}

func newInput() *input { return &input{done: make(chan struct{}, 1)} }

// accept looks at a request: refusal says why it is refused; answered that everything of it is taken; otherwise it was
// begun or waits, and comes back from finished.
func (in *input) accept(r request) (answered bool, refusal string) {
	piece := r.Request.GetInput()
	end := piece.GetOffset() + uint64(len(piece.GetData()))
	taken := in.takenFromWriterOf(piece)
	switch {
	case in.ended || (end <= taken && !piece.GetEnd()):
		return true, ""
	case in.writing != nil:
		if len(in.waiting) >= maxWaitingInputs {
			return false, "BUSY: too many stdin chunks are queued; wait for a response before sending the next"
		}
		in.waiting = append(in.waiting, r)
		return false, ""
	case piece.GetOffset() > taken:
		return false, "GAP: the chunk starts beyond the current offset; resend from that offset"
	}
	in.begin(piece)
	in.waiting = append([]request{r}, in.waiting...)
	return false, ""
}

// takenFromWriterOf returns the offset up to which the input of a piece's writer was taken.
func (in *input) takenFromWriterOf(piece *supervisorv1.Input) uint64 {
	if piece.GetOffset() < firstGuestOffset {
		return in.taken
	}
	if at := in.findGuest(piece); at >= 0 {
		return in.guests[at].end
	}
	return piece.GetOffset()
}

func (in *input) findGuest(piece *supervisorv1.Input) int {
	return slices.IndexFunc(in.guests, func(guest span) bool { return guest.reaches(piece.GetOffset()) })
}

// count adds a written piece to what was taken from its writer.
func (in *input) count(piece *supervisorv1.Input) {
	start := piece.GetOffset()
	end := max(in.takenFromWriterOf(piece), start+uint64(len(piece.GetData())))
	if start < firstGuestOffset {
		in.taken = end
		return
	}
	if at := in.findGuest(piece); at >= 0 {
		start = in.guests[at].start
		in.guests = slices.Delete(in.guests, at, at+1)
	} else if len(in.guests) == maxGuests {
		in.guests = slices.Delete(in.guests, 0, 1)
	}
	in.guests = append(in.guests, span{start, end})
}

// begin writes what is new of a piece to all pipes at once.
func (in *input) begin(piece *supervisorv1.Input) {
	skip := min(in.takenFromWriterOf(piece)-piece.GetOffset(), uint64(len(piece.GetData())))
	data := piece.GetData()[skip:]
	in.writing = piece
	go func() {
		var all sync.WaitGroup
		for _, pipe := range in.pipes {
			all.Go(func() {
				if _, err := pipe.Write(data); err != nil {
					_ = pipe.Close() // Nobody reads: what follows goes nowhere.
				}
			})
		}
		all.Wait()
		in.done <- struct{}{}
	}()
}

// finished accounts for the piece that was written and returns requests to look at again.
func (in *input) finished() []request {
	in.count(in.writing)
	if in.writing.GetEnd() {
		in.close()
	}
	in.writing = nil
	again := in.waiting
	in.waiting = nil
	return again
}

// close ends stdin of all tasks. A write that waits for a reader returns.
func (in *input) close() {
	in.ended = true
	for _, pipe := range in.pipes {
		_ = pipe.Close()
	}
}
