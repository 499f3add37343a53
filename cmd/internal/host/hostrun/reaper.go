package hostrun

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
)

// exitSignalled plus the signal's number is the exit code for a killed process, as in a shell.
const exitSignalled = 128

// IsProcessOne reports whether this process inherits the orphans of its PID namespace.
func IsProcessOne() bool { return os.Getpid() == 1 }

// RunAsReaper runs this command again as a child and reaps every process until that child exits. It returns the child's exit
// code. The child gets SIGTERM when ctx ends.
//
// One process cannot do both jobs: waiting for any child would take exit statuses away from package os/exec.
//
// The child also gets the relayed signals.
func RunAsReaper(ctx context.Context, relayed ...os.Signal) (exitCode int, _ error) {
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	child, err := os.StartProcess(self, os.Args, &os.ProcAttr{Files: []*os.File{os.Stdin, os.Stdout, os.Stderr}})
	if err != nil {
		return 0, err
	}
	stop := context.AfterFunc(ctx, func() { _ = child.Signal(syscall.SIGTERM) }) // fails only if the child has exited
	defer stop()
	signals := make(chan os.Signal, len(relayed))
	for _, s := range relayed {
		signal.Notify(signals, s)
	}
	go func() { // It ends with the process.
		for s := range signals {
			_ = child.Signal(s)
		}
	}()
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, 0, nil)
		switch {
		case errors.Is(err, syscall.EINTR):
		case err != nil:
			return 0, fmt.Errorf("wait for child processes: %w", err)
		case pid != child.Pid:
		case status.Signaled():
			return exitSignalled + int(status.Signal()), nil
		default:
			return status.ExitStatus(), nil
		}
	}
}
