package worksigns

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/internal/procowner"
	"github.com/muster-hpc/muster/node/internal/sockets"
	"github.com/muster-hpc/muster/ops/host/procstat"
)

const (
	tick = time.Second / procstat.TicksPerSecond
	// maxThreads keeps a sample well below a second. Eight ranks with their data loaders have about 2,000.
	maxThreads = 20_000
	// submitTime is more than a submission takes that does not wait.
	submitTime = 3 * time.Second
)

// onlookers only start or watch other processes, which are sampled themselves. pt_elastic is torchrun.
var onlookers = []string{"srun", "muster-srun", "muster-pmix", "pt_elastic", "py-spy"}

// fuseWaits are the kernel's functions in which a thread waits for a FUSE file system. Such a wait looks like any other sleep.
var fuseWaits = []string{"request_wait_answer", "fuse_simple_request", "__fuse_simple_request", "__fuse_request_send", "fuse_set_nowrite"}

// mayWaitForJob reports whether a command line, if it runs for long, waits for a job. Its options do not tell, because
// --wait may also be in the submitted script or in the environment.
func mayWaitForJob(commandLine string) bool {
	program, arguments, _ := strings.Cut(commandLine, "\x00")
	var verbs []string
	switch filepath.Base(program) {
	case "sbatch":
		return true
	case "muster":
		verbs = []string{"submit", "run"}
	case "scontrol":
		verbs = []string{"wait_job"}
	default:
		return false
	}
	for argument := range strings.SplitSeq(arguments, "\x00") {
		if !strings.HasPrefix(argument, "-") {
			return slices.Contains(verbs, argument)
		}
	}
	return false
}

// readProc reads a short file with three system calls. os.ReadFile needs ten, which adds up over thousands of threads.
func readProc(pid int, name string) (text string, err error) {
	procowner.Do(pid, func() { text, err = readShort("/proc/" + strconv.Itoa(pid) + "/" + name) })
	return text, err
}

func readShort(path string) (string, error) {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return "", err
	}
	defer unix.Close(fd)
	var buffer [16 << 10]byte
	n, err := unix.Read(fd, buffer[:])
	return string(buffer[:max(n, 0)]), err
}

// findField returns the value in a line "label: value".
func findField(text, label string) string {
	_, rest, _ := strings.Cut("\n"+text, "\n"+label+":")
	value, _, _ := strings.Cut(rest, "\n")
	return strings.TrimSpace(value)
}

func findNumber(text, label string) uint64 {
	n, _ := strconv.ParseUint(findField(text, label), 10, 64) // The process may have exited.
	return n
}

// readCPUTime uses the clock of clock_getcpuclockid(3), because the ticks in /proc are too coarse.
func readCPUTime(pid int) (time.Duration, error) {
	const schedulerClock = 2
	var used unix.Timespec
	err := unix.ClockGettime(int32(^pid<<3|schedulerClock), &used)
	return time.Duration(used.Nano()), err
}

// readCounters takes the cheap part of a sample: four files for each process.
func readCounters(pids []int) sample {
	s := sample{time: time.Now(), processes: map[processID]process{}}
	stats := map[int]procstat.Stat{}
	for _, pid := range pids {
		if stat, err := procstat.Read(pid); err == nil && stat.Alive() && !slices.Contains(onlookers, stat.Name) {
			stats[pid] = stat
		}
	}
	for pid, stat := range stats {
		io, ioErr := readProc(pid, "io")
		cpu, cpuErr := readCPUTime(pid)
		if err := errors.Join(ioErr, cpuErr); err != nil {
			// An exiting process gives up its memory first, and its files then belong to root.
			if again, err := procstat.Read(pid); err != nil || again.VirtualBytes == 0 {
				continue
			}
			s.gap = fmt.Sprintf("the kernel has no counters for process %d; set --hang-timeout", pid)
			if errors.Is(err, fs.ErrPermission) {
				s.gap = fmt.Sprintf("the agent may not read the counters of process %d; "+
					"run it as root with CAP_SYS_PTRACE, or set --hang-timeout", pid)
			}
		}
		mainIO, _ := readProc(pid, fmt.Sprintf("task/%d/io", pid)) // It fails like the other file.
		command, _ := readProc(pid, "cmdline")                     // It may have exited.
		if mayWaitForJob(command) && readUptime()-time.Duration(stat.StartTicks)*tick >= submitTime {
			s.waitsForJob = true
		}
		parent := stats[stat.Parent]
		s.processes[processID{pid, stat.StartTicks}] = process{
			parent:        processID{parent.PID, parent.StartTicks},
			name:          stat.Name,
			residentBytes: stat.ResidentPages * uint64(os.Getpagesize()),
			virtualBytes:  stat.VirtualBytes,
			stackTop:      stat.EnvironmentStart,
			command:       crc32.ChecksumIEEE([]byte(command)),
			cpu:           cpu,
			childCPU:      time.Duration(stat.ChildUserTicks) * tick,
			faults:        stat.MinorFaults + stat.MajorFaults,
			read:          findNumber(io, "rchar"),
			written:       findNumber(io, "wchar"),
			mainWritten:   findNumber(mainIO, "wchar"),
			mainPaged:     findNumber(mainIO, "read_bytes") + findNumber(mainIO, "write_bytes"),
			paged:         findNumber(io, "read_bytes") + findNumber(io, "write_bytes"),
		}
	}
	return s
}

func readUptime() time.Duration {
	var uptime unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &uptime) // Every kernel has this clock.
	return time.Duration(uptime.Nano())
}

func (s *sample) dropStartedAfter(at time.Time) {
	latest := readUptime() - time.Since(at)
	maps.DeleteFunc(s.processes, func(id processID, _ process) bool { return time.Duration(id.start)*tick > latest })
}

// addDetails adds threads, stacks and connections, and reports whether a process has opened an RDMA device.
func (s *sample) addDetails(before sample) (usesRDMA bool) {
	connections, connectionsErr := sockets.Connections()
	if own, _ := readProc(os.Getpid(), "schedstat"); own == "" || strings.HasPrefix(own, "0 0 0") {
		s.gap = "the kernel does not time threads (CONFIG_SCHED_INFO); set --hang-timeout"
	}
	threads := 0
	for id, p := range s.processes {
		if threads > maxThreads {
			s.gap = fmt.Sprintf("the job has more than %d threads on the node; set --hang-timeout", maxThreads)
			break
		}
		old, existed := before.processes[id]
		p.threads = readThreads(id.pid, old.threads)
		threads += len(p.threads)

		if p.mappings = old.mappings; p.virtualBytes != old.virtualBytes { // A framework has thousands.
			procowner.Do(id.pid, func() { p.mappings = readMappings(id.pid) })
		}
		if main, exists := p.threads[id.pid]; exists && main.stack == nil {
			procowner.Do(id.pid, func() { main.stack = readMainStack(id.pid, p) })
			p.threads[id.pid] = main
		}

		p.lastWrite = old.lastWrite
		if existed && p.mainWritten > old.mainWritten {
			p.lastWrite = s.time
		}

		inodes, hasRDMA := sockets.HeldBy(id.pid)
		usesRDMA = usesRDMA || hasRDMA
		if len(inodes) > 0 && connectionsErr != nil {
			s.gap = "the kernel does not count the job's TCP traffic; load its module tcp_diag, or set --hang-timeout"
		}
		p.connections = map[uint64]uint64{}
		for _, inode := range inodes {
			// The kernel's list can miss a socket while others come and go.
			p.connections[inode] = max(connections[inode].Bytes, old.connections[inode])
		}
		s.processes[id] = p
	}
	return usesRDMA
}

func readThreads(pid int, before map[int]thread) map[int]thread {
	entries, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid)) // It may have exited.
	threads := make(map[int]thread, len(entries))
	for _, entry := range entries[:min(len(entries), maxThreads)] {
		tid, _ := strconv.Atoi(entry.Name())
		if t, exists := readThread(pid, tid, before[tid]); exists {
			threads[tid] = t
		}
	}
	return threads
}

func readThread(pid, tid int, before thread) (t thread, exists bool) {
	dir := "task/" + strconv.Itoa(tid)
	times, _ := readProc(pid, dir+"/schedstat")
	if _, err := fmt.Sscan(times, &t.cpu, &t.queued); err != nil {
		return t, false
	}
	if t.cpu == before.cpu { // Most threads have not run at all.
		return before, true
	}
	status, _ := readProc(pid, dir+"/status")
	state := findField(status, "State")
	if state == "" {
		return t, false
	}
	t.state, t.sleeps = state[0], findNumber(status, "voluntary_ctxt_switches")
	t.isStore = strings.HasPrefix(findField(status, "Name"), "pt_tcpstore")
	t.waitsForStorage = t.state == 'D' || t.state == 'I' // Lustre waits in the state of an idle thread.
	if t.state == 'S' {
		channel, _ := readProc(pid, dir+"/wchan") // It may have exited.
		t.waitsForStorage = slices.Contains(fuseWaits, channel)
	}
	return t, true
}
