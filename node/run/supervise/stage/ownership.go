package stage

import (
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Offsets in the kernel's struct seccomp_data.
const (
	callOffset         = 0
	architectureOffset = 4
)

// identityCalls returns this machine's audit architecture, and its system calls that change an owner or an identity. setfsuid and
// setfsgid are not among them, because they never report an error.
func identityCalls() (architecture uint32, calls []uint32) {
	calls = []uint32{
		unix.SYS_FCHOWN, unix.SYS_FCHOWNAT, unix.SYS_SETGROUPS,
		unix.SYS_SETUID, unix.SYS_SETREUID, unix.SYS_SETRESUID,
		unix.SYS_SETGID, unix.SYS_SETREGID, unix.SYS_SETRESGID,
	}
	switch runtime.GOARCH {
	case "amd64":
		const chown, lchown = 92, 94 // arm64 has neither, so package unix does not define them there.
		return unix.AUDIT_ARCH_X86_64, append(calls, chown, lchown)
	case "arm64":
		return unix.AUDIT_ARCH_AARCH64, calls
	default:
		return 0, nil
	}
}

// successFilter returns a seccomp program under which the calls do nothing and return 0. Programs of another architecture, whose
// calls have other numbers, are left alone.
func successFilter(architecture uint32, calls []uint32) []unix.SockFilter {
	const (
		load        = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
		jumpIfEqual = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
		answer      = unix.BPF_RET | unix.BPF_K
	)
	// A jump counts the instructions that it skips.
	filter := []unix.SockFilter{
		{Code: load, K: architectureOffset},
		{Code: jumpIfEqual, K: architecture, Jf: uint8(1 + len(calls))},
		{Code: load, K: callOffset},
	}
	for i, call := range calls {
		filter = append(filter, unix.SockFilter{Code: jumpIfEqual, K: call, Jt: uint8(len(calls) - i)})
	}
	return append(filter,
		unix.SockFilter{Code: answer, K: unix.SECCOMP_RET_ALLOW},
		unix.SockFilter{Code: answer, K: unix.SECCOMP_RET_ERRNO}, // with the error number 0
	)
}

// ignoreIdentityChanges makes chown, setuid and their relatives succeed without effect, for this thread and what it executes, as
// under enroot. A container has one user and one group, so they would fail, and package managers and tar with them.
func ignoreIdentityChanges() error {
	architecture, calls := identityCalls()
	if len(calls) == 0 {
		return nil
	}
	// A filter needs this. Setuid programs have no other user to become in a container.
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	filter := successFilter(architecture, calls)
	program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	// Without SPEC_ALLOW, Linux before 5.16 takes a filter for a sandbox, and slows the task down with Spectre mitigations.
	_, _, errno := unix.RawSyscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW, uintptr(unsafe.Pointer(program)))
	if errno != 0 {
		return errno
	}
	return nil
}
