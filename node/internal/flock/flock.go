// Package flock releases flock(2) locks in a process that starts other processes.
package flock

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// Release unlocks a file and closes it. Closing alone is not enough: a child that is being started shares the lock until its exec.
func Release(file *os.File) error {
	return errors.Join(unix.Flock(int(file.Fd()), unix.LOCK_UN), file.Close())
}
