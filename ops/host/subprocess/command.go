package subprocess

import (
	"context"
	"errors"
	"os/exec"
	"syscall"
	"time"
)

// SystemPath is the PATH of a site's programs.
const SystemPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// Command returns a command with only PATH in its environment, whose whole process group is killed when ctx ends.
func Command(ctx context.Context, program string, arguments ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, arguments...)
	cmd.Env = []string{"PATH=" + SystemPath}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second // for children that keep the output open
	return cmd
}

// RunForStatus runs a command whose exit status is its whole answer. A child that keeps the output open, as sendmail's delivery or
// ssh's shared connection does, is no failure. If the caller dies meanwhile, a Command is killed with its process group.
func RunForStatus(cmd *exec.Cmd) error {
	if err := runGuarded(cmd); !errors.Is(err, exec.ErrWaitDelay) {
		return err
	}
	return nil
}
