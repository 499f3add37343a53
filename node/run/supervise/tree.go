package supervise

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run/cgroup"
	"github.com/muster-hpc/muster/ops/host/procstat"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// tree is all processes of the step: the descendants of the supervisor.
type tree struct {
	self int
	// lists says that the kernel lists the children of a thread (CONFIG_PROC_CHILDREN).
	lists bool
	// other is a child that does not belong to the step; 0 if there is none.
	other int
}

func newTree() tree {
	return tree{self: os.Getpid(), lists: procstat.ListsChildren()}
}

// members returns the processes, parents before children, zombies included. Processes that are being born meanwhile
// may be missing.
func (t tree) members() []int {
	childrenOf := procstat.Children
	if !t.lists {
		childrenOf = scanParents()
	}
	var all []int
	queue := []int{t.self}
	for len(queue) > 0 && len(all) < 1<<20 {
		next := slices.DeleteFunc(childrenOf(queue[0]), func(pid int) bool { return pid == t.other })
		queue = append(queue[1:], next...)
		all = append(all, next...)
	}
	return all
}

// scanParents reads the parents of all processes once.
func scanParents() func(pid int) []int {
	children := make(map[int][]int)
	all, err := procstat.All()
	if err != nil {
		return func(int) []int { return nil }
	}
	for _, stat := range all {
		children[stat.Parent] = append(children[stat.Parent], stat.PID)
	}
	return func(pid int) []int { return children[pid] }
}

// signal sends a signal once to every process. groups are process groups that exist for certain (their leaders are not
// reaped); the kernel reaches all of a group's members, also those being born. Others are signalled one by one, unless their group is spared.
func (t tree) signal(groups []int, sig unix.Signal, spared ...int) {
	signalProcesses(t.members(), groups, sig, spared)
}

// signalProcesses is tree.signal for some of the processes.
func signalProcesses(others, groups []int, sig unix.Signal, spared []int) {
	reached := make(map[int]bool, len(groups))
	for _, group := range spared {
		reached[group] = true
	}
	for _, group := range groups {
		if err := unix.Kill(-group, sig); err == nil {
			reached[group] = true
		}
	}
	for _, pid := range others {
		group, err := unix.Getpgid(pid)
		if err == nil && !reached[group] {
			_ = unix.Kill(pid, sig) // It may be gone: that is what is wanted.
		}
	}
}

// stuck are the processes that survived KILL: all but zombies.
func (t tree) stuck() []cgroup.Process {
	var all []cgroup.Process
	for _, pid := range t.members() {
		if p, ok := cgroup.Look(pid); ok && p.State != "Z" && p.State != "X" {
			all = append(all, p)
		}
	}
	return all
}

// consumption is what a process has used, together with those that it waited for.
type consumption struct {
	unix.Rusage
	writtenBytes uint64
}

// readWrittenBytes returns the bytes of the write calls of the supervisor and of all processes that it has reaped; 0 if unknown.
func readWrittenBytes() (written uint64) {
	counters, _ := os.ReadFile("/proc/self/io")
	_, _ = fmt.Sscanf(string(counters), "rchar: %d\nwchar: %d", new(uint64), &written)
	return written
}

// reap collects one process that ended, and what it and those that it waited for used. pid is 0 if none has; empty is true if there are no
// processes at all.
func reap() (pid int, status unix.WaitStatus, used *consumption, empty bool, err error) {
	used = new(consumption)
	before := readWrittenBytes() // Rusage has only blocks, which some file systems do not count.
	for {
		pid, err = unix.Wait4(-1, &status, unix.WNOHANG|unix.WALL, &used.Rusage)
		switch {
		case err == nil && pid != 0 && status.Stopped(): // a thread that the supervisor has paused
		case err == nil:
			if pid != 0 && before > 0 {
				used.writtenBytes = max(readWrittenBytes(), before) - before
			}
			return pid, status, used, false, nil
		case errors.Is(err, unix.ECHILD):
			return 0, 0, nil, true, nil
		case !errors.Is(err, unix.EINTR):
			return 0, 0, nil, false, err
		}
	}
}

// measured completes what a task's group counted, nil if it has none, with what the kernel tells of its first process and those that were
// waited for.
func measured(u *supervisorv1.TaskUsage, used *consumption) *supervisorv1.TaskUsage {
	if used == nil {
		return u
	}
	if u == nil {
		u = &supervisorv1.TaskUsage{UserNs: uint64(used.Utime.Nano()), SystemNs: uint64(used.Stime.Nano())}
	}
	u.MaxRssBytes, u.WrittenBytes = uint64(used.Maxrss)*1024, used.writtenBytes
	return u
}
