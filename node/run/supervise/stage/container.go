package stage

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// selfFD is where a stage keeps its own program for the stage in a container, whose root does not have the file.
const selfFD = NamespaceFD

// isStage reports whether the arguments ask for a stage. The command that enters a container cannot choose argument 0.
func isStage(args []string) bool {
	return (len(args) == 1 || len(args) == 2) && args[len(args)-1] == Name
}

// isInContainer reports whether the arguments of a stage come from the command that enters a container.
func isInContainer(args []string) bool { return len(args) == 2 }

// keepSelf opens this program at selfFD. It precedes the change of identity: the user need not have access to the program's directory.
func keepSelf() error {
	fd, err := unix.Open("/proc/self/exe", unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	return inherit(fd, selfFD)
}

// executeInner executes Program, which enters a container and executes this program there as a stage with the plan Inner.
func (p *Plan) executeInner() *Failure {
	fd, err := unix.MemfdCreate("plan", unix.MFD_CLOEXEC)
	if err != nil {
		return failure("memfd_create", err)
	}
	for written := 0; written < len(p.Inner); {
		n, err := unix.Pwrite(fd, p.Inner[written:], int64(written))
		if err != nil {
			return failure("write", err)
		}
		written += n
	}
	if err := errors.Join(inherit(fd, PlanFD), inherit(StatusFD, StatusFD)); err != nil {
		return failure("dup", err)
	}
	args := append(p.Args, "/proc/self/fd/"+strconv.Itoa(selfFD), Name)
	return failure("executing "+p.Program, syscall.Exec(p.Program, args, os.Environ()))
}

// inherit makes a descriptor available to the next program under a number.
func inherit(fd, as int) error {
	if fd != as {
		return unix.Dup3(fd, as, 0)
	}
	_, err := unix.FcntlInt(uintptr(fd), unix.F_SETFD, 0)
	return err
}

// execute executes the program, and returns why it could not. With SearchPath it works like execvp(3).
func (p *Plan) execute() error {
	env := withPID(p.Env)
	if !p.SearchPath || p.Program == "" || strings.Contains(p.Program, "/") {
		return syscall.Exec(p.Program, p.Args, env)
	}
	var path string
	for _, entry := range env {
		if value, ok := strings.CutPrefix(entry, "PATH="); ok {
			path = value
		}
	}
	var cause error = unix.ENOENT
	for dir := range strings.SplitSeq(path, ":") {
		switch err := syscall.Exec(filepath.Join(dir, p.Program), p.Args, env); err {
		case unix.ENOENT, unix.ENOTDIR:
		case unix.EACCES:
			cause = err
		default:
			return err
		}
	}
	return cause
}
