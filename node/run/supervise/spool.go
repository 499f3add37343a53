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
	// spoolAgain is the pause while the disk has no room.
	spoolAgain = 20 * time.Millisecond
)

// spools are those of a step. They take turns, and share what they may have of the disk.
type spools struct {
	mu      sync.Mutex
	all     []*spool
	piece   []byte
	written int64
}

// crowd reports whether they take more than their part of a disk that is nearly full. The first and the last block of each can't be given back. mu is held.
func (s *spools) crowd() bool {
	if s.written <= run.SpoolAhead || !run.NearlyFull(".") {
		return false
	}
	taken := int64(0)
	for _, one := range s.all {
		var file unix.Stat_t
		if unix.Stat(one.file.Name(), &file) == nil {
			taken += max(0, file.Blocks*512-2*int64(file.Blksize))
		}
	}
	return taken > run.SpoolAhead
}

// spool copies one stream of a task from a pipe to its file. The task does not get the file itself: "> /dev/stderr" would open that anew and empty it, and
// a full disk would fail its writes instead of making it wait.
type spool struct {
	of         *spools
	pipe, file *os.File
	ending     chan struct{}
	// done has why output was lost, or nil.
	done chan error
}

// open makes a spool file in the step's directory, and returns the descriptor that is written to.
func (s *spools) open(name string, unbuffered bool) (int, error) {
	file, err := unix.Open(name, unix.O_WRONLY|unix.O_CREAT|unix.O_APPEND|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return -1, fmt.Errorf("opening the spool file %s: %w", name, err)
	}
	one := &spool{of: s, file: os.NewFile(uintptr(file), name), ending: make(chan struct{}), done: make(chan error, 1)}
	way, end := openPipe, -1
	if unbuffered {
		way = openRaw
	}
	if err = unix.Fchmod(file, 0o600); err == nil {
		one.pipe, end, err = way()
	}
	if err != nil {
		return -1, errors.Join(fmt.Errorf("creating the directories of spool file %s: %w", name, err), one.file.Close())
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all = append(s.all, one); s.piece == nil {
		s.piece = make([]byte, spoolPiece)
	}
	go func() { one.done <- errors.Join(one.copy(), one.pipe.Close(), one.file.Close()) }()
	return end, nil
}

// openPipe returns the end that is read, and the descriptor of the other.
func openPipe() (*os.File, int, error) {
	var ends [2]int
	if err := unix.Pipe2(ends[:], unix.O_CLOEXEC); err != nil {
		return nil, -1, err
	}
	_ = unix.SetNonblock(ends[0], true) // It fails only for what is no descriptor.
	return os.NewFile(uintptr(ends[0]), "pipe"), ends[1], nil
}

// openRaw is openPipe with a terminal that changes no byte, if the node has one left.
func openRaw() (*os.File, int, error) {
	t, slave, err := openTerminal(nil)
	if err != nil {
		return openPipe()
	}
	if err := unix.IoctlSetTermios(slave, unix.TCSETS, &unix.Termios{Cflag: unix.CS8 | unix.CREAD | unix.B38400}); err != nil {
		return nil, -1, errors.Join(err, unix.Close(slave), t.master.Close())
	}
	return t.master, slave, nil
}

func (s *spool) copy() (lost error) {
	raw, err := s.pipe.SyscallConn()
	if err != nil {
		return err
	}
	var n int
	move := func(fd uintptr) bool {
		s.of.mu.Lock()
		defer s.of.mu.Unlock()
		if n, _ = unix.Read(int(fd), s.of.piece); n > 0 {
			lost = s.write(s.of.piece[:n])
		}
		return n >= 0
	}
	for raw.Read(move) == nil && n > 0 && lost == nil {
	}
	// The step is over. Somebody outside of it may have the pipe still, so its end is not waited for.
	err = raw.Control(func(fd uintptr) {
		for left := spoolRest; left > 0 && lost == nil && move(fd) && n > 0; {
			left -= n
		}
	})
	return errors.Join(lost, err)
}

// write waits for room while the step lasts. The mutex of all spools is held.
func (s *spool) write(data []byte) error {
	for s.of.crowd() && s.pause() {
	}
	s.of.written += int64(len(data))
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
	for _, s := range p.spools.all {
		close(s.ending)
		_ = s.pipe.SetReadDeadline(time.Unix(1, 0)) // It may have ended already.
	}
	for _, s := range p.spools.all {
		lost = errors.Join(lost, <-s.done)
	}
	return lost
}
