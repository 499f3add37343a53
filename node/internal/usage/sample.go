package usage

import (
	"os"
	"slices"
	"strconv"
	"sync"
	"syscall"

	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/internal/procowner"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/run/cgroup"
	"github.com/muster-hpc/muster/ops/host/procstat"
)

const (
	// maxListedPIDs bounds the process ids listed for one task, to keep the response small.
	maxListedPIDs = 1000
	// maxAncestors bounds the search for the step that a process belongs to.
	maxAncestors = 64
	// tickMS is the length of a clock tick in /proc.
	tickMS = 1000 / procstat.TicksPerSecond
)

// Step is a running step on this node.
type Step struct {
	ID uint32
	// Cookie is the value of run.CookieVariable in the environment of its tasks.
	Cookie string
	Ranks  []uint32
	// State is the last one of its supervisor, which has the process ids. It may be nil.
	State *supervisorv1.StepState
	// Cgroup is nil on a node without cgroups.
	Cgroup *cgroup.Group
	// FeatureLevel is the one that the cluster had when the step was prepared.
	FeatureLevel uint32
	// IsService is set for a replica of a service.
	IsService bool
}

// Sample returns the usage of each task of the steps, in their order. fromCgroups reports that cgroups accounted the CPU time,
// which then includes processes that have exited.
func Sample(steps []Step) (tasks []*nodev1.TaskUsage, fromCgroups bool) {
	all := sync.OnceValue(takeCensus)
	for _, step := range steps {
		pids := step.findPIDs(all)
		for _, rank := range step.Ranks {
			task := sumUsage(pids[rank])
			task.StepId, task.Rank = step.ID, rank
			tasks = append(tasks, task)
			if step.Cgroup == nil {
				continue
			}
			if used := step.Cgroup.FindTask(rank).Usage(); used.UserNS+used.SystemNS > 0 {
				task.UserMs, task.SystemMs = used.UserNS/1e6, used.SystemNS/1e6
				fromCgroups = true
			}
		}
	}
	return tasks, fromCgroups
}

// ListProcesses returns the process ids of each step. It is much cheaper than Sample.
func ListProcesses(steps []Step) map[uint32][]int {
	all := sync.OnceValue(takeCensus)
	byStep := map[uint32][]int{}
	for _, step := range steps {
		// A census reads the environment of every new process on the node, and any of them can keep it waiting.
		if hasCgroups := step.Cgroup != nil && step.Cgroup.CountsTasks(); !hasCgroups && step.State.GetPid() != 0 && procstat.ListsChildren() {
			byStep[step.ID] = listDescendants(int(step.State.GetPid()))
			continue
		}
		for _, pids := range step.findPIDs(all) {
			byStep[step.ID] = append(byStep[step.ID], pids...)
		}
	}
	return byStep
}

// listDescendants returns those of a supervisor, which adopts the orphans of its tasks.
func listDescendants(supervisor int) []int {
	all := procstat.Children(supervisor)
	for i := 0; i < len(all); i++ {
		all = append(all, procstat.Children(all[i])...)
	}
	return all
}

// BelongsToStep reports whether a process or one of its ancestors was started with one of the cookies.
func BelongsToStep(pid int, cookies []string) bool {
	for range maxAncestors {
		if pid <= 1 {
			return false
		}
		cookie := readEnviron(pid).lookup(run.CookieVariable)
		if cookie != "" && slices.Contains(cookies, cookie) {
			return true
		}
		p, err := procstat.Read(pid)
		if err != nil {
			return false
		}
		pid = p.Parent
	}
	return false
}

// IsVisible reports whether a process exists here, and the agent may look into it.
func IsVisible(pid int) bool { return procowner.Readlink(pid, "exe") != "" }

// BelongsToCheck reports whether a health check started a process. Any user can set the variable, so the owner must be the agent's too.
func BelongsToCheck(pid int) bool {
	var stat syscall.Stat_t
	isOwn := syscall.Stat("/proc/"+strconv.Itoa(pid), &stat) == nil && int(stat.Uid) == os.Geteuid()
	return isOwn && readEnviron(pid).lookup("MUSTER_CHECK") != ""
}

// findPIDs returns the processes of each rank.
func (s Step) findPIDs(all func() census) map[uint32][]int {
	if byRank := s.pidsFromCgroup(); len(byRank) > 0 {
		return byRank
	}
	return all().listByRank(s)
}

// pidsFromCgroup returns the processes of each rank; nothing if tasks have no cgroups of their own.
func (s Step) pidsFromCgroup() map[uint32][]int {
	if s.Cgroup == nil || !s.Cgroup.CountsTasks() {
		return nil
	}
	byRank := map[uint32][]int{}
	for _, rank := range s.Ranks {
		if pids, err := s.Cgroup.FindTask(rank).Procs(); err == nil && len(pids) > 0 {
			byRank[rank] = pids
		}
	}
	return byRank
}

// sumUsage adds up the processes of one task. MaxRssKb is a lower bound: the peak of the largest process, or the current sum.
func sumUsage(pids []int) *nodev1.TaskUsage {
	slices.Sort(pids)
	pageKB := uint64(os.Getpagesize()) / 1024
	sum := new(nodev1.TaskUsage)
	var earliestStart uint64
	for _, pid := range pids {
		p, err := procstat.Read(pid)
		if err != nil || p.Exited() {
			continue
		}
		if sum.Pid == 0 || p.StartTicks < earliestStart {
			sum.Pid, earliestStart = uint32(pid), p.StartTicks
		}
		sum.UserMs += (p.UserTicks + p.ChildUserTicks) * tickMS
		sum.SystemMs += (p.SystemTicks + p.ChildSystemTicks) * tickMS
		sum.RssKb += p.ResidentPages * pageKB
		sum.VirtualKb += p.VirtualBytes / 1024
		sum.MajorFaults += p.MajorFaults
		sum.MaxRssKb = max(sum.MaxRssKb, readCounter(pid, "status", "VmHWM:"))
		sum.ReadBytes += readCounter(pid, "io", "read_bytes:")
		sum.WriteBytes += readCounter(pid, "io", "write_bytes:")
		if len(sum.Pids) < maxListedPIDs {
			sum.Pids = append(sum.Pids, uint32(pid))
		}
	}
	sum.MaxRssKb = max(sum.MaxRssKb, sum.RssKb)
	return sum
}
