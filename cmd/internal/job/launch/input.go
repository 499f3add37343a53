package launch

import (
	"context"
	"errors"
	"io"
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/ops/host/wake"
)

// foregroundPause is how often a background process tries its terminal again; no signal announces a move to the foreground.
const foregroundPause = 100 * time.Millisecond

// readInput reads the tasks' input. In the background of a terminal it waits for the foreground, where a plain read would stop the
// whole process with SIGTTIN.
func readInput(ctx context.Context, input io.Reader, buffer []byte) (int, error) {
	terminal := OpenTerminal(input)
	if terminal == nil {
		return input.Read(buffer)
	}
	for ctx.Err() == nil {
		n, err := readWithoutStopping(terminal.in, buffer)
		if !errors.Is(err, unix.EIO) || !isControllingTerminal(terminal.in) {
			return n, err
		}
		wake.Sleep(ctx, foregroundPause)
	}
	return 0, ctx.Err()
}

// isInputFailure reports whether a read has lost input. nohup leaves a stdin that is not open for reading, and means an empty one.
func isInputFailure(err error) bool {
	return err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, unix.EBADF)
}

// readWithoutStopping blocks SIGTTIN, so that a read from the background fails with EIO. Ignoring the signal would do the same, but
// child processes would inherit that.
func readWithoutStopping(terminal *os.File, buffer []byte) (int, error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var blocked, previous unix.Sigset_t
	blocked.Val[0] = 1 << (unix.SIGTTIN - 1)
	if err := unix.PthreadSigmask(unix.SIG_BLOCK, &blocked, &previous); err != nil {
		return 0, err
	}
	n, err := terminal.Read(buffer)
	_ = unix.PthreadSigmask(unix.SIG_SETMASK, &previous, nil) // the mask came from the kernel
	return n, err
}

// isControllingTerminal is false once the terminal has hung up.
func isControllingTerminal(terminal *os.File) bool {
	_, err := unix.IoctlGetInt(int(terminal.Fd()), unix.TIOCGPGRP)
	return err == nil
}
