package usage

import (
	"encoding/binary"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/ops/host/procstat"
)

// census says, by process id, which step each process of the machine was started in. It never changes once it is taken.
type census map[int]origin

type origin struct {
	// inode is that of /proc/PID, and changes when the kernel reuses the id.
	inode  uint64
	parent int
	// isPMIxServer is set for the one child of a supervisor that belongs to no task.
	isPMIxServer bool
	// cookie is empty unless the environment names a step and a rank.
	cookie string
	rank   uint32

	firstSeen, readAt time.Time
}

// lastCensus spares the next one most of its reading. Every watched job asks every few seconds, and a node has
// thousands of processes. There is no lock, because reading the environment of a stuck process blocks.
var lastCensus atomic.Pointer[census]

func takeCensus() census {
	var before census
	if last := lastCensus.Load(); last != nil {
		before = *last
	}
	next := before.update(listProcessInodes(), time.Now(), (*origin).read)
	lastCensus.Store(&next)
	return next
}

// update reads the processes that are new. A process gets another environment when it executes a program, mostly just
// after its start, so it is read again whenever its age has doubled.
func (c census) update(inodes map[int]uint64, now time.Time, read func(o *origin, pid int)) census {
	next := make(census, len(inodes))
	for pid, inode := range inodes {
		o, isKnown := c[pid]
		if !isKnown || o.inode != inode {
			o = origin{inode: inode, firstSeen: now, readAt: now}
		}
		if now.Sub(o.readAt) >= o.readAt.Sub(o.firstSeen) {
			read(&o, pid)
			o.readAt = now
		}
		next[pid] = o
	}
	return next
}

// read keeps a cookie that is gone, because a program may overwrite its environment with its title.
func (o *origin) read(pid int) {
	stat, err := procstat.Read(pid)
	if err != nil {
		return
	}
	o.parent, o.isPMIxServer = stat.Parent, stat.Name == "muster-pmix"
	env := readEnviron(pid)
	cookie := env.lookup(run.CookieVariable)
	if rank, err := strconv.ParseUint(env.lookup("SLURM_PROCID"), 10, 32); err == nil && cookie != "" {
		o.cookie, o.rank = strings.Clone(cookie), uint32(rank)
	}
}

// listProcessInodes reads /proc itself, because package os would need a further call for each inode.
func listProcessInodes() map[int]uint64 {
	fd, err := unix.Open("/proc", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	defer unix.Close(fd)
	const lengthOffset, nameOffset = 16, 19 // A linux_dirent64 begins with the inode.
	inodes, buffer := map[int]uint64{}, make([]byte, 16<<10)
	for {
		size, _ := unix.Getdents(fd, buffer)
		if size <= 0 {
			return inodes
		}
		for entries := buffer[:size]; len(entries) > 0; entries = entries[binary.NativeEndian.Uint16(entries[lengthOffset:]):] {
			if pid, err := strconv.Atoi(unix.ByteSliceToString(entries[nameOffset:])); err == nil {
				inodes[pid] = binary.NativeEndian.Uint64(entries)
			}
		}
	}
}

// listByRank returns the processes of each rank of a step.
func (c census) listByRank(step Step) map[uint32][]int {
	byRank := map[uint32][]int{}
	for pid := range c {
		if rank, ok := c.findRank(pid, step); ok {
			byRank[rank] = append(byRank[rank], pid)
		}
	}
	return byRank
}

// findRank goes up from a process until one has the step's cookie, or is a child of its supervisor.
func (c census) findRank(pid int, step Step) (uint32, bool) {
	for depth := 0; pid > 1 && depth < len(c); depth++ { // Reused ids can form a cycle.
		o := c[pid]
		if o.cookie != "" && o.cookie == step.Cookie {
			return o.rank, true
		}
		if o.parent != 0 && o.parent == int(step.State.GetPid()) && len(step.Ranks) > 0 {
			for _, task := range step.State.Tasks {
				if int(task.Pid) == pid {
					return task.Rank, true
				}
			}
			return step.Ranks[0], !o.isPMIxServer // The supervisor adopts the orphans of its tasks.
		}
		pid = o.parent
	}
	return 0, false
}
