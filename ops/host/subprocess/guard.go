package subprocess

import (
	"fmt"
	"io"
	"os/exec"
	"runtime"
	"syscall"
)

// guardScript reads the id of a process group, and kills that group when its input ends.
const guardScript = `read group || exit; read never; kill -s KILL -- "-$group"`

// runGuarded runs a command whose process group must not outlive this process. Nothing would enforce its time limit
// then, and a repair or a power fence could switch off a node that is back in service.
func runGuarded(cmd *exec.Cmd) error {
	attributes := cmd.SysProcAttr
	if leadsGroup := attributes != nil && attributes.Setpgid && attributes.Pgid == 0; !leadsGroup {
		return cmd.Run()
	}
	guard, dismiss := startGuard()
	defer dismiss()

	// The kernel kills only the program itself, and does so when the thread that started it ends.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	attributes.Pdeathsig = syscall.SIGKILL
	if err := cmd.Start(); err != nil {
		return err
	}
	fmt.Fprintln(guard, cmd.Process.Pid)
	return cmd.Wait()
}

// startGuard starts guardScript. Only this process holds its input, so that ends when this process dies.
func startGuard() (input io.Writer, dismiss func()) {
	guard := exec.Command("/bin/sh", "-c", guardScript)
	// In a group of its own, the guard survives a signal to the group of the caller or of the program.
	guard.Env, guard.Dir, guard.SysProcAttr = []string{}, "/", &syscall.SysProcAttr{Setpgid: true}
	pipe, err := guard.StdinPipe()
	if err != nil || guard.Start() != nil { // A machine without a shell must still be able to fence a node.
		return io.Discard, func() {}
	}
	return pipe, func() {
		_ = guard.Process.Kill()
		_ = guard.Wait()
	}
}
