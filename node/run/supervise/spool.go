package supervise

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/muster-hpc/muster/node/run"
	"golang.org/x/sys/unix"
)

const (
	// spoolPiece is what is copied at a time: all that a pipe holds as a rule. spoolRest is the most that one can.
	spoolPiece, spoolRest = 64 << 10, 1 << 20
	// spoolAgain is the pause while the disk has no room; a row of docs/limits.md.
	spoolAgain = 20 * time.Millisecond
)

// pieces are shared: most streams are silent most of the time.
var pieces = sync.Pool{New: func() any { return new([spoolPiece]byte) }}

// spool copies one stream of a task from a pipe to its file. The task does not get the file itself: "> /dev/stderr" would open that anew and empty it, and
// a full disk would fail its writes instead of making it wait.
type spool struct {
	pipe, file *os.File
	ending     chan struct{}
	// done has why output was lost, or nil.
	done chan error
}

// openSpool makes a spool file in the step's directory, and returns the descriptor that is written to.
func openSpool(name string) (*spool, int, error) {
	file, err := unix.Open(name, unix.O_WRONLY|unix.O_CREAT|unix.O_APPEND|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return nil, -1, fmt.Errorf("opening the spool file %s: %w", name, err)
	}
	s := &spool{file: os.NewFile(uintptr(file), name), ending: make(chan struct{}), done: make(chan error, 1)}
	var ends [2]int
	if err = unix.Fchmod(file, 0o600); err == nil {
		err = unix.Pipe2(ends[:], unix.O_CLOEXEC)
	}
	if err != nil {
		return nil, -1, errors.Join(fmt.Errorf("making the way to the spool file %s: %w", name, err), s.file.Close())
	}
	_ = unix.SetNonblock(ends[0], true) // It fails only for what is no descriptor.
	s.pipe = os.NewFile(uintptr(ends[0]), name)
	go func() { s.done <- errors.Join(s.copy(), s.pipe.Close(), s.file.Close()) }()
	return s, ends[1], nil
}

func (s *spool) copy() (lost error) {
	raw, err := s.pipe.SyscallConn()
	if err != nil {
		return err
	}
	var n int
	move := func(fd uintptr) bool {
		piece := pieces.Get().(*[spoolPiece]byte)
		defer pieces.Put(piece)
		if n, _ = unix.Read(int(fd), piece[:]); n > 0 {
			lost = s.write(piece[:n])
		}
		return n >= 0
	}
	for raw.Read(move) == nil && n > 0 && lost == nil {
		for run.SpoolCrowds(s.file) && s.pause() {
		}
	}
	// The step is over. Somebody outside of it may have the pipe still, so its end is not waited for.
	err = raw.Control(func(fd uintptr) {
		for left := spoolRest; left > 0 && lost == nil && move(fd) && n > 0; {
			left -= n
		}
	})
	return errors.Join(lost, err)
}

// write waits for room while the step lasts.
func (s *spool) write(data []byte) error {
	for {
		n, err := s.file.Write(data)
		if data = data[n:]; err == nil || !s.pause() {
			return err
		}
	}
}

// pause waits a moment; false if the step is over.
func (s *spool) pause() bool {
	select {
	case <-s.ending:
		return false
	case <-time.After(spoolAgain):
		return true
	}
}

// finishSpools returns when all that tasks wrote is in the spool files, or why it can't be. A nil receiver has none.
func (p *prepared) finishSpools() (lost error) {
	if p == nil {
		return nil
	}
	for _, s := range p.spools {
		close(s.ending)
		_ = s.pipe.SetReadDeadline(time.Unix(1, 0)) // It may have ended already.
	}
	for _, s := range p.spools {
		lost = errors.Join(lost, <-s.done)
	}
	p.spools = nil
	return lost
}
