package stacks

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/internal/procowner"
	"github.com/muster-hpc/muster/node/internal/usage"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/run/container/oci"
	"github.com/muster-hpc/muster/ops/host/subprocess"
)

// runInside runs a command where a process of the job runs: as its user, and in its cgroup and its container.
func (r Request) runInside(ctx context.Context, p process, command ...string) (string, error) {
	at := slices.IndexFunc(r.Steps, func(s usage.Step) bool { return s.ID == p.task.StepId })
	if at < 0 {
		return "", errors.New("the step has ended")
	}
	step, isInContainer := r.Steps[at], p.hasOwnNamespace("user")
	if isInContainer {
		enter, err := p.enterContainer()
		if err != nil {
			return "", err
		}
		command = append(enter, command...)
	}
	cmd := r.asUser(subprocess.Command(ctx, command[0], command[1:]...))
	cookie := step.Cookie
	if step.Cgroup == nil { // The supervisor then ends only its own descendants.
		cookie = rand.Text()
		defer killLeftovers(ctx, cookie)
	}
	cmd.Env = []string{"PATH=" + p.lookup("PATH"), run.CookieVariable + "=" + cookie}
	output := &subprocess.Head{Limit: maxOutput}
	// Without all three streams, Start would open the /dev/null of the job's mounts as root.
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.Dir = strings.NewReader(""), output, io.Discard, "/"
	err := onDisposableThread(func() error {
		if !isInContainer && p.hasOwnNamespace("mnt") { // It has a private /tmp.
			if err := p.enterMounts(); err != nil {
				return fmt.Errorf("enter the job's mount namespace: %w", err)
			}
		}
		if step.Cgroup == nil {
			return cmd.Start()
		}
		return startAttached(cmd, step.Cgroup.FindTask(p.task.Rank).Attach)
	})
	if err != nil {
		return "", err
	}
	if err := cmd.Wait(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return "", err
	}
	return output.String(), nil
}

func killLeftovers(ctx context.Context, cookie string) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, _ = run.KillLeftovers(ctx, cookie) // It sends SIGKILL even if ctx has ended, and nothing more can be done.
}

func (p process) hasOwnNamespace(kind string) bool {
	// A kernel without this kind has neither link. If the process has exited, entering fails.
	its := procowner.Readlink(int(p.pid), "ns/"+kind)
	ours, _ := os.Readlink("/proc/thread-self/ns/" + kind)
	return its != ours
}

// enterContainer returns a command that executes its further arguments in the process's namespaces, as tasks do.
func (p process) enterContainer() ([]string, error) {
	nsenter, err := oci.FindProgram("nsenter")
	if err != nil {
		return nil, err
	}
	command := []string{nsenter, "--preserve-credentials", "--target", fmt.Sprint(p.pid), "--user"}
	for kind, option := range map[string]string{"mnt": "--mount", "net": "--net", "ipc": "--ipc", "uts": "--uts"} {
		if p.hasOwnNamespace(kind) {
			command = append(command, option)
		}
	}
	return append(command, "--"), nil
}

// enterMounts changes the calling thread for good.
func (p process) enterMounts() error {
	namespace, err := os.Open(p.path("ns/mnt"))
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
