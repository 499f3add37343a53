package node

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/environ"
)

// breakOpenFile makes every write to an open file of this process fail with EIO, as one to unmapped memory does.
func breakOpenFile(t *testing.T, path string) {
	t.Helper()
	memory, err := os.OpenFile("/proc/self/mem", os.O_RDWR, 0)
	if err != nil {
		t.Skip(err)
	}
	defer memory.Close()
	if err := unix.Dup3(int(memory.Fd()), findOpenFile(t, path), unix.O_CLOEXEC); err != nil {
		t.Fatal(err)
	}
}

// findOpenFile returns this process's descriptor of a file.
func findOpenFile(t *testing.T, path string) int {
	t.Helper()
	links, _ := filepath.Glob("/proc/self/fd/*")
	for _, link := range links {
		if target, _ := os.Readlink(link); target == path {
			fd, _ := strconv.Atoi(filepath.Base(link))
			return fd
		}
	}
	t.Fatalf("%s is not open", path)
	return -1
}

func TestAJobEndsOnANodeWhoseJournalCannotBeWritten(t *testing.T) {
	f, dir := newFake(t), filepath.Join(t.TempDir(), "agent")
	f.begin(dir, nil)
	f.batch(1, t.TempDir(), "#!/bin/sh\n", nil)
	f.eventually("prepared", func() bool { return f.state(1, environ.BatchStep) == prepared })
	breakOpenFile(t, filepath.Join(dir, "journal"))
	f.want(1, running)
	f.eventually("ended", func() bool { return f.ended(1, environ.BatchStep) != nil })
	f.want(1, ended)
	f.eventually("reaped", func() bool { return f.reaped(1) })
}
