package private

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"

	"golang.org/x/sys/unix"
)

// Device is a character device whose file tasks see alone in its directory, whatever the node has there. The zero value is none.
type Device struct {
	// Path of the file, absolute. Its directory is made on the node if need be, and stays empty there.
	Path string
	// Major and Minor are the device's numbers.
	Major, Minor uint32
}

// Try returns why tasks of this process cannot be given the device; nil if they can.
func (d Device) Try() error {
	result := make(chan error)
	go func() {
		runtime.LockOSThread()            // The thread ends with its namespace: it is never unlocked.
		if unix.Gettid() == os.Getpid() { // The main thread never ends, and /proc/self shows its mounts: take another.
			defer runtime.UnlockOSThread()
			result <- d.Try()
			return
		}
		namespace, err := Dirs{Device: d}.Enter()
		if err == nil {
			err = namespace.Close()
		}
		result <- err
	}()
	return <-result
}

// mount covers the device's directory with a tmpfs that holds only the device. The calling thread has left the node's mount namespace.
func (d Device) mount() error {
	dir := filepath.Dir(d.Path)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := stopPropagation(dir); err != nil {
		return fmt.Errorf("making the mount at %s private: %w", dir, err)
	}
	if err := unix.Mount("muster", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NOEXEC, "mode=0755,size=4k"); err != nil {
		return fmt.Errorf("mounting a tmpfs at %s: %w", dir, err)
	}
	if err := unix.Mknod(d.Path, unix.S_IFCHR, int(unix.Mkdev(d.Major, d.Minor))); err != nil {
		return fmt.Errorf("making the device file %s: %w", d.Path, err)
	}
	return os.Chmod(d.Path, 0o666)
}

// stopPropagation makes a slave of the one mount that dir is in. All others keep their propagation, so that a file system that one
// step of a job mounts (FUSE) still reaches its other steps.
func stopPropagation(dir string) error {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return err
	}
	for {
		err := unix.Mount("", dir, "", unix.MS_SLAVE, "")
		isMountPoint := !errors.Is(err, unix.EINVAL)
		if isMountPoint || dir == "/" {
			return err
		}
		dir = filepath.Dir(dir)
	}
}
