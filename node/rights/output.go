package rights

import (
	"errors"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// OpenOutput is OpenRegular for a job's output file. It follows no link of /proc, because those lead to the files that the agent has
// open, past the permissions of their directories. Unless followLink is set, the path itself must not be a symbolic link.
func OpenOutput(path string, followLink bool) (*os.File, error) {
	flags := unix.O_RDONLY | unix.O_NONBLOCK | unix.O_NOCTTY | unix.O_CLOEXEC
	if !followLink {
		flags |= unix.O_NOFOLLOW
	}
	return openWithoutMagicLinks(path, flags, 0)
}

// WriteOutput writes a text to a job's output file, with the caller's rights and the precautions of OpenOutput. It creates the file if
// needed, and empties it first unless keep is set.
func WriteOutput(path, text string, mode fs.FileMode, keep bool) error {
	f, err := openWithoutMagicLinks(path, unix.O_WRONLY|unix.O_CREAT|unix.O_APPEND|unix.O_NONBLOCK|unix.O_NOCTTY|unix.O_CLOEXEC, mode)
	if err != nil {
		return err
	}
	if !keep {
		err = f.Truncate(0)
	}
	if err == nil {
		_, err = f.WriteString(text)
	}
	return errors.Join(err, f.Close())
}

func openWithoutMagicLinks(path string, flags int, mode fs.FileMode) (*os.File, error) {
	fd, err := unix.Openat2(unix.AT_FDCWD, path, &unix.OpenHow{Flags: uint64(flags), Mode: uint64(mode), Resolve: unix.RESOLVE_NO_MAGICLINKS})
	if errors.Is(err, unix.ENOSYS) { // before Linux 5.6
		fd, err = unix.Open(path, flags|unix.O_NOFOLLOW, uint32(mode))
	}
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	return keepIfRegular(os.NewFile(uintptr(fd), path))
}
