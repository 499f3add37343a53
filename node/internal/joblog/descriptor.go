package joblog

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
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
func (d descriptor) isOpen() bool {
	path, _ := os.Readlink(d.link())
	return path == d.path
}

// openHandle refers to the file without opening it, which for a device could have effects.
func (d descriptor) openHandle() (*os.File, error) { return os.OpenFile(d.link(), unix.O_PATH, 0) }

func (d descriptor) readState() (s descriptorState, ok bool) {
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
