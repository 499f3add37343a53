package rights

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// User is whose rights count.
type User struct {
	// UID and GID are user and primary group; Groups are the supplementary ones.
	UID, GID uint32
	Groups   []uint32
}

// Do calls f with the user's rights on files. An agent without root is that user, and root needs no thread.
func (u User) Do(f func() error) error {
	if os.Geteuid() != 0 || u.UID == 0 {
		return f()
	}
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
		if err := u.become(); err != nil {
			done <- err
			return
		}
		// What root keeps besides its rights on files: space that is reserved for root, and freedom from quotas.
		header, none := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, [2]unix.CapUserData{}
		if err := unix.Capset(&header, &none[0]); err != nil {
			done <- fmt.Errorf("give up root's capabilities: %w", err)
			return
		}
		done <- f()
	}()
	return <-done
}

// Within is Do that comes back when the context ends, whatever a file system does. f may still run then: it must touch nothing that the
// caller goes on to use.
func (u User) Within(ctx context.Context, f func() error) error {
	done := make(chan error, 1)
	go func() { done <- u.Do(f) }() // left behind only with a file system that does not answer
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("the file system does not answer: %w", ctx.Err())
	}
}

// become gives the calling thread the user's ids for access to files. The raw calls change only that thread, unlike their wrappers.
func (u User) become() error {
	var first unsafe.Pointer
	if len(u.Groups) > 0 {
		first = unsafe.Pointer(&u.Groups[0])
	}
	if _, _, errno := unix.RawSyscall(unix.SYS_SETGROUPS, uintptr(len(u.Groups)), uintptr(first), 0); errno != 0 {
		return fmt.Errorf("take on the user's groups: %w", errno)
	}
	const unchanged = ^uintptr(0)
	// setfsgid and setfsuid return the id before; asked with an id that does not exist they change nothing.
	_, _, _ = unix.RawSyscall(unix.SYS_SETFSGID, uintptr(u.GID), 0, 0)
	_, _, _ = unix.RawSyscall(unix.SYS_SETFSUID, uintptr(u.UID), 0, 0)
	gotGID, _, _ := unix.RawSyscall(unix.SYS_SETFSGID, unchanged, 0, 0)
	gotUID, _, _ := unix.RawSyscall(unix.SYS_SETFSUID, unchanged, 0, 0)
	if uint32(gotGID) != u.GID || uint32(gotUID) != u.UID {
		return fmt.Errorf("take on the rights of user %d and group %d: %w", u.UID, u.GID, unix.EPERM)
	}
	return nil
}

// ErrNotRegular is the reason why a device, a pipe or a directory is not read.
var ErrNotRegular = errors.New("it is not a regular file")

// OpenRegular opens a regular file for reading, with the caller's rights and without waiting for the other end of a pipe. Files of the
// kernel are refused: a link to /proc/self would show the agent where the user means himself.
func OpenRegular(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK|unix.O_NOCTTY, 0)
	if err != nil {
		return nil, err
	}
	return keepIfRegular(f)
}

// keepIfRegular returns f if it is a regular file outside /proc, and closes it otherwise.
func keepIfRegular(f *os.File) (*os.File, error) {
	info, err := f.Stat()
	if err == nil && (!info.Mode().IsRegular() || onProc(f)) {
		err = fmt.Errorf("%s: %w", f.Name(), ErrNotRegular)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func onProc(f *os.File) bool {
	var fs unix.Statfs_t
	return unix.Fstatfs(int(f.Fd()), &fs) != nil || fs.Type == unix.PROC_SUPER_MAGIC
}

// Open is OpenRegular with the user's rights.
func (u User) Open(path string) (f *os.File, err error) {
	err = u.Do(func() (err error) {
		f, err = OpenRegular(path)
		return err
	})
	return f, err
}

// Tail returns the last bytes of a regular file, at most n, as the user reads them. Those before an offset are left out, unless the file is shorter:
// then somebody has begun it anew.
func (u User) Tail(ctx context.Context, path string, from, n int64) ([]byte, error) {
	found := make(chan []byte, 1)
	err := u.Within(ctx, func() error {
		f, err := OpenRegular(path)
		if err != nil {
			return err
		}
		defer f.Close()
		size, err := f.Seek(0, io.SeekEnd)
		if err != nil {
			return err
		}
		if from > size {
			from = 0
		}
		data := make([]byte, min(n, size-from))
		read, err := f.ReadAt(data, size-int64(len(data)))
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		found <- data[:read]
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read the end of %s: %w", path, err)
	}
	return <-found, nil
}

// Modified returns when a file was last changed, as the user sees it.
func (u User) Modified(path string) (at time.Time, err error) {
	err = u.Do(func() error {
		info, err := os.Stat(path)
		if err == nil {
			at = info.ModTime()
		}
		return err
	})
	return at, err
}

// ModifiedIn returns when a file below a directory of the agent's own was last changed. Links lead nowhere out of there.
func ModifiedIn(dir, name string) (time.Time, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return time.Time{}, err
	}
	defer root.Close()
	info, err := root.Stat(strings.TrimPrefix(name, "/"))
	if err != nil {
		return time.Time{}, err
	}
	return info.ModTime(), nil
}
