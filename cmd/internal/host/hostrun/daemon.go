package hostrun

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
)

// Bounds of stopping.
const (
	// stopTimeout is how long daemons have after SIGTERM. A controller needs at most 7 s; Kubernetes gives 30 s by default.
	stopTimeout = 20 * time.Second
	// outputDelay is how long a process that a daemon left behind may keep the daemon's standard output open.
	outputDelay = 100 * time.Millisecond
)

// daemon is a child process.
type daemon struct {
	command *exec.Cmd
	// ready is closed when the daemon has entered the cluster, and exited when it is gone.
	ready, exited chan struct{}
	markReady     func()
}

// Write takes the daemon's standard output, whose only line says that the daemon is ready.
func (d *daemon) Write(text []byte) (int, error) {
	d.markReady()
	return len(text), nil
}

func (d *daemon) awaitReady(ctx context.Context) error {
	select {
	case <-d.ready:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// startDaemon starts a daemon with its configuration file. Its exit ends r.alive.
func (r *runner) startDaemon(kind hostctl.Daemon, flags ...string) (*daemon, error) {
	if r.unlockForeground == nil {
		unlock, err := r.host.LockForeground()
		if err != nil {
			return nil, err
		}
		r.unlockForeground = unlock
	}
	d := &daemon{ready: make(chan struct{}), exited: make(chan struct{})}
	d.markReady = sync.OnceFunc(func() { close(d.ready) })
	d.command = exec.Command(r.host.Program(kind), append([]string{"--config", r.host.ConfigPath(kind)}, flags...)...)
	d.command.Stdout, d.command.Stderr = d, os.Stderr
	d.command.WaitDelay = outputDelay
	// In a process group of its own, the agent outlasts Ctrl-C until its jobs have had their notice.
	d.command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
	started := make(chan error)
	go func() {
		defer close(d.exited)
		runtime.LockOSThread() // the kernel sends Pdeathsig when the thread that started the process ends
		defer runtime.UnlockOSThread()
		err := d.command.Start()
		started <- err
		if err != nil {
			return
		}
		_ = d.command.Wait() // ProcessState says the same
		r.fail(fmt.Errorf("%s ended (%v); its log is above", kind.Program(), d.command.ProcessState))
	}()
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start %s: %w", kind.Program(), err)
	}
	r.daemons = append(r.daemons, d)
	return d, nil
}

// stopDaemons returns when all daemons have exited. SIGTERM makes a leader hand over first.
func (r *runner) stopDaemons() {
	r.signalDaemons(syscall.SIGTERM)
	killer := time.AfterFunc(stopTimeout, func() { r.signalDaemons(syscall.SIGKILL) })
	defer killer.Stop()
	for _, d := range r.daemons {
		<-d.exited
	}
	if r.unlockForeground != nil {
		r.unlockForeground()
	}
}

func (r *runner) signalDaemons(signal syscall.Signal) {
	for _, d := range r.daemons {
		_ = d.command.Process.Signal(signal) // fails only if the daemon has exited
	}
}
