package atomicfile

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
)

type writeFunc func(path string, data []byte, mode fs.FileMode) error

func forEachWriter(t *testing.T, test func(t *testing.T, write writeFunc, path string)) {
	for name, write := range map[string]writeFunc{"Write": Write, "WriteDurable": WriteDurable} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			test(t, write, filepath.Join(dir, "file"))
			if entries, err := os.ReadDir(dir); err != nil || len(entries) != 1 {
				t.Errorf("the directory holds %v (%v), want only the file", entries, err)
			}
		})
	}
}

func TestTheModeIgnoresTheUmaskAndTheOldFile(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o077))
	forEachWriter(t, func(t *testing.T, write writeFunc, path string) {
		for _, mode := range []fs.FileMode{0o644, 0o400, 0o600} {
			if err := write(path, []byte("x"), mode); err != nil {
				t.Fatal(err)
			}
			if info, err := os.Stat(path); err != nil || info.Mode() != mode {
				t.Errorf("got %v, %v; want mode %v", info, err, mode)
			}
		}
	})
}

func TestConcurrentWritersNeverExposeAPartialFile(t *testing.T) {
	const size = 64 << 10
	forEachWriter(t, func(t *testing.T, write writeFunc, path string) {
		var writers sync.WaitGroup
		for letter := range byte(4) {
			writers.Go(func() {
				for range 10 {
					writeErr := write(path, bytes.Repeat([]byte{letter}, size), 0o600)
					data, err := os.ReadFile(path)
					if err := errors.Join(writeErr, err); err != nil {
						t.Error(err)
					} else if len(data) != size || bytes.Count(data, data[:1]) != size {
						t.Errorf("read a partial or mixed file of %d bytes", len(data))
					}
				}
			})
		}
		writers.Wait()
	})
}

func TestAFailedWriteLeavesNoTemporaryFile(t *testing.T) {
	forEachWriter(t, func(t *testing.T, write writeFunc, path string) {
		if err := os.Mkdir(path, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := write(path, []byte("x"), 0o600); err == nil {
			t.Error("a directory was replaced")
		}
	})
}

func TestWriteOwnedSetsTheOwner(t *testing.T) {
	uid, gid := os.Getuid(), os.Getgid()
	if uid == 0 {
		uid, gid = 1234, 5678
	}
	path := filepath.Join(t.TempDir(), "file")
	if err := WriteOwned(path, []byte("x"), 0o400, uid, gid); err != nil {
		t.Fatal(err)
	}
	var stat syscall.Stat_t
	if err := syscall.Stat(path, &stat); err != nil || int(stat.Uid) != uid || int(stat.Gid) != gid {
		t.Errorf("owner %d:%d (%v), want %d:%d", stat.Uid, stat.Gid, err, uid, gid)
	}
}
