// Package inside runs a command beside a process of a job: as the job's user, with its private directories, and in its container.
package inside

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/internal/procowner"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/node/run/container/oci"
	"github.com/muster-hpc/muster/ops/host/subprocess"
)

// Command is a program that the job's user controls.
type Command struct {
	// PID is the process whose namespaces it enters.
	PID       int
	User      rights.User
	Args, Env []string
	Stdout    io.Writer
	// Attach moves it into a cgroup; nil leaves it in the caller's.
	Attach func(pid int) error
}

// IsInContainer reports whether the command will run in a container.
func (c Command) IsInContainer() bool { return c.hasOwnNamespace("user") }

// Run runs the command in the root directory. Its process group is killed when it exits, or when ctx ends.
func (c Command) Run(ctx context.Context) error {
	args, isInContainer := c.Args, c.IsInContainer()
	if isInContainer {
		enter, err := c.enterContainer()
		if err != nil {
			return err
		}
		args = append(enter, args...)
	}
	cmd := subprocess.Command(ctx, args[0], args[1:]...)
	if os.Geteuid() == 0 {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: c.User.UID, Gid: c.User.GID, Groups: c.User.Groups}
	}
	cmd.Env = append([]string{}, c.Env...) // nil would give it the agent's variables.
	// Without all three streams, Start would open the /dev/null of the job's mounts as root.
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.Dir = strings.NewReader(""), c.Stdout, io.Discard, "/"
	err := onDisposableThread(func() error {
		if !isInContainer && c.hasOwnNamespace("mnt") { // It has a private /tmp.
			if err := c.enterMounts(); err != nil {
				return fmt.Errorf("enter the job's mount namespace: %w", err)
			}
		}
		if c.Attach == nil {
			return cmd.Start()
		}
		return startAttached(cmd, c.Attach)
	})
	if err != nil {
		return err
	}
	// Until the process is collected, no other group can get its id.
	if unix.Waitid(unix.P_PID, cmd.Process.Pid, new(unix.Siginfo), unix.WEXITED|unix.WNOWAIT, nil) == nil {
		_ = cmd.Cancel() // The group may be empty.
	}
	if err := cmd.Wait(); !errors.Is(err, exec.ErrWaitDelay) {
		return err
	}
	return nil
}

func (c Command) hasOwnNamespace(kind string) bool {
	// A kernel without this kind has neither link. If the process has exited, entering fails.
	its := procowner.Readlink(c.PID, "ns/"+kind)
	ours, _ := os.Readlink("/proc/thread-self/ns/" + kind)
	return its != ours
}

// enterContainer returns a command that executes its further arguments in the process's namespaces, as tasks do.
func (c Command) enterContainer() ([]string, error) {
	nsenter, err := oci.FindProgram("nsenter")
	if err != nil {
		return nil, err
	}
	command := []string{nsenter, "--preserve-credentials", "--target", fmt.Sprint(c.PID), "--user"}
	for kind, option := range map[string]string{"mnt": "--mount", "net": "--net", "ipc": "--ipc", "uts": "--uts"} {
		if c.hasOwnNamespace(kind) {
			command = append(command, option)
		}
	}
	return append(command, "--"), nil
}

// enterMounts changes the calling thread for good.
func (c Command) enterMounts() error {
	namespace, err := os.Open(fmt.Sprintf("/proc/%d/ns/mnt", c.PID))
	if err != nil {
		return err
	}
	defer namespace.Close()
	// The job may have made these mounts, and a setuid program would trust them.
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	if err := unix.Unshare(unix.CLONE_FS); err != nil {
		return err
	}
	return unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNS)
}

// startAttached holds a command before its first instruction, until it is in its cgroup. The caller's thread is locked.
func startAttached(cmd *exec.Cmd, attach func(pid int) error) error {
	cmd.SysProcAttr.Ptrace = true
	if err := cmd.Start(); err != nil {
		return err
	}
	pid := cmd.Process.Pid
	err := unix.Waitid(unix.P_PID, pid, new(unix.Siginfo), unix.WSTOPPED|unix.WEXITED|unix.WNOWAIT, nil)
	if err == nil {
		// Root must not follow paths in the job's mounts, so another thread does this.
		err = onDisposableThread(func() error { return attach(pid) })
	}
	if err == nil {
		err = unix.PtraceDetach(pid)
	}
	if err != nil {
		_, _ = cmd.Process.Kill(), cmd.Wait() // It has run nothing.
		return fmt.Errorf("enter the job's cgroup: %w", err)
	}
	return nil
}

// onDisposableThread calls f on a thread that ends afterwards.
func onDisposableThread(f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() != os.Getpid() {
			done <- f()
			return
		}
		// The main thread cannot end, and /proc/self shows its namespaces.
		defer runtime.UnlockOSThread()
		done <- onDisposableThread(f)
	}()
	return <-done
}
