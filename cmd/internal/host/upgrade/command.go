package upgrade

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/ops/host/subprocess"
	"github.com/muster-hpc/muster/proto/notation"
)

const (
	// maxOutputBytes is how much of the end of a failed command's output is shown.
	maxOutputBytes = 2048
	// stopGrace is the time between SIGTERM and SIGKILL for a command that is interrupted.
	stopGrace = 5 * time.Second
)

// ShellInstaller returns an Installer that runs a site's command with sh. Names reach the command only as environment
// variables, so a name is never read as shell syntax.
func ShellInstaller(command string) Installer {
	return func(ctx context.Context, daemon Daemon, member Member, version string) error {
		// A file instead of a pipe: a daemon that the command starts may inherit it, and must neither block nor get SIGPIPE.
		output, err := os.CreateTemp("", "muster-upgrade-")
		if err != nil {
			return fmt.Errorf("create a file for the command's output: %w", err)
		}
		defer output.Close()
		defer os.Remove(output.Name())

		process := exec.CommandContext(ctx, "/bin/sh", "-c", command)
		process.Env = append(os.Environ(), "MUSTER_UPGRADE_DAEMON="+string(daemon), "MUSTER_UPGRADE_NAME="+member.Name,
			"MUSTER_UPGRADE_HOST="+member.Host, "MUSTER_UPGRADE_VERSION="+version)
		process.Stdout, process.Stderr = output, output
		process.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // A password prompt fails instead of hanging.
		process.Cancel = func() error { return syscall.Kill(-process.Process.Pid, syscall.SIGTERM) }
		process.WaitDelay = stopGrace
		if err = process.Run(); err == nil {
			return nil
		}
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		return fmt.Errorf("the command for %s %s failed: %w. Nothing else was restarted after it; repair the cause and run this command again%s",
			daemon, member.Name, err, indentedTail(output))
	}
}

func indentedTail(file *os.File) string {
	var text strings.Builder
	for line := range strings.Lines(subprocess.ReadTail(file, maxOutputBytes)) {
		text.WriteString("\n    " + notation.Printable(strings.TrimRight(line, "\r\n")))
	}
	return text.String()
}
