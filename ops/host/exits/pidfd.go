package exits

import (
	"os"
	"os/exec"

	"golang.org/x/sys/unix"
)

// doesPidfdKeepStatus tries it on a child, because Linux 6.13 and 6.14 have the call but not the status.
func doesPidfdKeepStatus() bool {
	child := exec.Command("/bin/sh", "-c", ":")
	if child.Start() != nil {
		return false
	}
	pidfd := openPidfd(child.Process.Pid)
	_ = child.Wait() // Only its status is of interest.
	if pidfd == nil {
		return false
	}
	defer pidfd.Close()
	_, isKnown := readPidfd(pidfd)
	return isKnown
}

// openPidfd returns nil if the process is gone, or the kernel has no pidfds.
func openPidfd(pid int) *os.File {
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return nil
	}
	_ = unix.SetNonblock(fd, true) // It makes the runtime poll the descriptor, and cannot fail on an open one.
	return os.NewFile(uintptr(fd), "pidfd")
}

// awaitPidfd returns false if the descriptor is closed first.
func awaitPidfd(pidfd *os.File) bool {
	conn, err := pidfd.SyscallConn()
	if err != nil {
		return false
	}
	return conn.Read(func(fd uintptr) bool {
		ready, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		return ready > 0
	}) == nil
}

// readPidfd knows the status once the parent has waited for the process.
func readPidfd(pidfd *os.File) (status unix.WaitStatus, isKnown bool) {
	conn, err := pidfd.SyscallConn()
	if err != nil {
		return 0, false
	}
	info := unix.PidfdInfo{Mask: unix.PIDFD_INFO_EXIT}
	_ = conn.Control(func(fd uintptr) { // A closed descriptor leaves the status unknown.
		isKnown = unix.IoctlPidfdInfo(int(fd), &info) == nil && info.Mask&unix.PIDFD_INFO_EXIT != 0
	})
	return unix.WaitStatus(info.Exit_code), isKnown
}
