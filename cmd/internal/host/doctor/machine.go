package doctor

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
)

const (
	// failFreeBytes is about one Raft snapshot of a large cluster; warnFreeBytes leaves time to react.
	failFreeBytes = 256 << 20
	warnFreeBytes = 2 << 30
	// minOpenFiles is what NCCL and data loaders of a large job commonly need.
	minOpenFiles = 65536
)

func checkClockSync(c *check) string {
	state, err := unix.Adjtimex(&unix.Timex{}) // With no mode set it only reads.
	switch {
	case err != nil:
		c.skip("cannot ask the kernel whether the clock is synchronized: "+err.Error(), "check `timedatectl` on the machine itself")
	case state == unix.TIME_ERROR:
		c.warn("the clock is not synchronized", "run chrony or systemd-timesyncd")
	}
	return "synchronized"
}

func checkDisks(c *check, host *hostctl.Host, daemons []daemon) string {
	if len(daemons) == 0 {
		daemons = []daemon{{kind: hostctl.Controller, Config: hostctl.Config{Dir: host.Layout.ControllerDir()}}}
	}
	var verified []string
	for _, d := range daemons {
		stat, err := hostctl.StatNearest(d.Dir)
		if err != nil {
			c.fail(fmt.Sprintf("cannot examine %s: %v", d.Dir, err), "repair or mount the file system")
			continue
		}
		if cause, remedy := hostctl.FindNoExec(d.Config); d.kind == hostctl.Agent && cause != "" {
			c.fail(cause, remedy)
		}
		verified = append(verified, checkDisk(c, d, stat))
	}
	return strings.Join(verified, "; ")
}

func checkDisk(c *check, d daemon, stat unix.Statfs_t) string {
	const move = "free space there, or move the directory and set `dir` in the configuration file"
	free := stat.Bavail * uint64(stat.Bsize)
	description := fmt.Sprintf("%s has %s free", d.Dir, formatBytes(free))
	switch {
	case stat.Flags&unix.ST_RDONLY != 0:
		c.fail(d.Dir+" is on a read-only file system", "see `dmesg` for disk errors, and mount it writable")
	case stat.Files > 0 && stat.Ffree == 0:
		c.fail(d.Dir+" has no free inodes", move)
	case free < failFreeBytes:
		c.fail(description, move)
	case free < warnFreeBytes:
		c.warn(description, move)
	}
	notDurable := stat.Type == unix.TMPFS_MAGIC || stat.Type == unix.NFS_SUPER_MAGIC
	if notDurable && d.kind == hostctl.Controller {
		c.warn(d.Dir+" is in memory or on NFS, but a controller needs a local disk of its own",
			"stop the controller, move the directory, and set `dir` in its configuration file")
	}
	return description
}

// checkCgroups looks for the controllers that confine jobs, below the usual mount point.
func checkCgroups(c *check, mount string) string {
	needed := []string{"cpuset", "memory"}
	version := "v2"
	list, err := os.ReadFile(filepath.Join(mount, "cgroup.controllers"))
	available := strings.Fields(string(list))
	if err != nil {
		version, needed = "v1", append(needed, "devices", "freezer")
		for _, controller := range needed {
			if _, err := os.Stat(filepath.Join(mount, controller, "cgroup.procs")); err == nil {
				available = append(available, controller)
			}
		}
	}
	missing := slices.DeleteFunc(slices.Clone(needed), func(controller string) bool { return slices.Contains(available, controller) })
	if len(missing) > 0 {
		c.warn(fmt.Sprintf("%s lacks the cgroup controllers %s, so jobs are not fully confined", mount, strings.Join(missing, ", ")),
			"boot with systemd.unified_cgroup_hierarchy=1 and without cgroup_disable; in a container, delegate a cgroup to it")
	}
	return fmt.Sprintf("cgroup %s with %s", version, strings.Join(needed, ", "))
}

// checkExits judges the source of exit statuses that this command has. Only a pidfd is the same for the agent, whatever its rights.
func checkExits(c *check, source string, isRoot bool) string {
	switch {
	case source == "pidfd":
		return "the kernel tells how every process of a job exits"
	case source != "":
		return "the process connector tells how processes exit, if the agent has this command's rights and namespaces"
	case isRoot:
		c.warn("the kernel does not tell how processes exit, so a training that is killed behind a pipe or without srun may go unnoticed",
			"use Linux 6.15 or later; an older kernel needs CONFIG_PROC_EVENTS, and an agent in the host's pid, user and network "+
				"namespaces, which before Linux 6.6 has CAP_NET_ADMIN")
	default:
		c.skip("the kernel does not tell this user how processes exit, but may tell an agent that runs as root", "run this command as root")
	}
	return ""
}

// checkLimits reads the limits of the agent, which tasks inherit, from its file in /proc.
func checkLimits(c *check, path string) string {
	const remedy = "start the agent with the shipped systemd unit, or as root after `ulimit -l unlimited -n 131072`"
	text, err := os.ReadFile(path)
	if err != nil {
		c.skip("cannot read the agent's limits: "+err.Error(), "run this command as root")
		return ""
	}
	if locked, limited := hardLimit(string(text), "Max locked memory"); limited {
		c.warn(fmt.Sprintf("jobs may lock only %s of memory; RDMA and NCCL need no limit", formatBytes(locked)), remedy)
	}
	if files, limited := hardLimit(string(text), "Max open files"); limited && files < minOpenFiles {
		c.warn(fmt.Sprintf("jobs may open only %d files", files), remedy)
	}
	return fmt.Sprintf("jobs may lock any amount of memory and open at least %d files", minOpenFiles)
}

func hardLimit(limits, name string) (value uint64, limited bool) {
	_, rest, _ := strings.Cut(limits, name)
	softAndHard := strings.Fields(rest)
	if len(softAndHard) < 2 {
		return 0, false
	}
	value, err := strconv.ParseUint(softAndHard[1], 10, 64)
	return value, err == nil
}
