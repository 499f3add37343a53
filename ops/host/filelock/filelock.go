package filelock

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// Lock is flock(2), repeated when a signal interrupts it. how is a combination of the unix.LOCK_ flags.
func Lock(file *os.File, how int) error {
	for {
		if err := unix.Flock(int(file.Fd()), how); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

// Release unlocks a file and closes it. Closing alone is not enough: a child that is being started shares the lock until its exec.
func Release(file *os.File) error {
	return errors.Join(Lock(file, unix.LOCK_UN), file.Close())
}
