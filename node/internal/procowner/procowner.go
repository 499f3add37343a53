package procowner

import (
	"os"
	"runtime"
	"strconv"

	"golang.org/x/sys/unix"
)

// IsNeeded reports whether the caller is root, and may still not look into other users' processes.
func IsNeeded() bool {
	header, sets := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, [2]unix.CapUserData{}
	return os.Geteuid() == 0 && unix.Capget(&header, &sets[0]) == nil && sets[0].Effective&(1<<unix.CAP_SYS_PTRACE) == 0
}

// Do calls read, which must touch no file of the caller's own. If the ids cannot be taken on, read meets the refusal.
func Do(pid int, read func()) {
	var dir unix.Stat_t
	if IsNeeded() && unix.Stat("/proc/"+strconv.Itoa(pid), &dir) == nil {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		gid, _ := unix.SetfsgidRetGid(int(dir.Gid)) // These calls never report an error.
		uid, _ := unix.SetfsuidRetUid(int(dir.Uid))
		defer func() { _, _ = unix.Setfsuid(uid), unix.Setfsgid(gid) }()
	}
	read()
}

// ReadFile returns a file of a process; empty if the process is gone or withholds it.
func ReadFile(pid int, name string) string {
	var data []byte
	Do(pid, func() { data, _ = os.ReadFile("/proc/" + strconv.Itoa(pid) + "/" + name) })
	return string(data)
}

// Readlink is ReadFile for a link.
func Readlink(pid int, name string) (target string) {
	Do(pid, func() { target, _ = os.Readlink("/proc/" + strconv.Itoa(pid) + "/" + name) })
	return target
}
