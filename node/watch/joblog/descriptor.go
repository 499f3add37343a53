package joblog

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/internal/procowner"
)

// descriptor is a file descriptor of another process.
type descriptor struct {
	pid    int
	number string
	// path is the name of its file when it was found.
	path string
}

// descriptorState is the start of /proc/PID/fdinfo/N.
type descriptorState struct {
	position     int64
	flags, mount int
}

func (d descriptor) link() string { return fmt.Sprintf("/proc/%d/fd/%s", d.pid, d.number) }

// isOpen reports whether the number still stands for the same file.
func (d descriptor) isOpen() bool { return procowner.Readlink(d.pid, "fd/"+d.number) == d.path }

// openHandle refers to the file without opening it, which for a device could have effects.
func (d descriptor) openHandle() (handle *os.File, err error) {
	procowner.Do(d.pid, func() { handle, err = os.OpenFile(d.link(), unix.O_PATH, 0) })
	return handle, err
}

func (d descriptor) readState() (s descriptorState, ok bool) {
	procowner.Do(d.pid, func() { s, ok = d.parseInfo() })
	return s, ok
}

func (d descriptor) parseInfo() (s descriptorState, ok bool) {
	// This runs for each writer in each round, and os.ReadFile makes three times as many system calls.
	fd, err := unix.Open(fmt.Sprintf("/proc/%d/fdinfo/%s", d.pid, d.number), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return s, false
	}
	defer unix.Close(fd)
	var text [128]byte
	if _, err = unix.Read(fd, text[:]); err == nil {
		_, err = fmt.Sscanf(string(text[:]), "pos: %d\nflags: %o\nmnt_id: %d", &s.position, &s.flags, &s.mount)
	}
	return s, err == nil
}
