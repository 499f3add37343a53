package workload

import (
	"context"
	"fmt"
	"net"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// dialAsUser connects to a Unix socket with a user's id as effective uid and gid. It needs root.
func dialAsUser(ctx context.Context, socket string, uid int) (net.Conn, error) {
	var conn net.Conn
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread and its credentials end with the goroutine
		err := setThreadUser(uid)
		if err == nil {
			conn, err = new(net.Dialer).DialContext(ctx, "unix", socket)
		}
		done <- err
	}()
	err := <-done
	return conn, err
}

// setThreadUser uses raw system calls, because the library's wrappers change every thread.
func setThreadUser(uid int) error {
	for _, call := range []uintptr{unix.SYS_SETRESGID, unix.SYS_SETRESUID} {
		if _, _, errno := unix.RawSyscall(call, 0, uintptr(uid), 0); errno != 0 {
			return fmt.Errorf("act as user %d: %w", uid, errno)
		}
	}
	return nil
}

// makeSharedDir creates a directory in which the jobs of both users can write.
func makeSharedDir(path string) error {
	if err := os.MkdirAll(path, 0o777); err != nil {
		return err
	}
	return os.Chmod(path, 0o777)
}
