package recipients

import (
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/internal/procowner"
	"github.com/muster-hpc/muster/ops/host/procstat"
)

// Process is a process as it was when it was read.
type Process struct {
	procstat.Stat
	children []*Process
	// depth counts the processes above it in its tree.
	depth int
	// executable is the file name of its program: for a script, that of the interpreter.
	executable      string
	caught, ignored signalSet
	// waitsIn is the kernel function in which its first thread sleeps.
	waitsIn string
	// input names the file or pipe of its standard input.
	input string
	// isCopy says that it runs its parent's program: it was forked, or started by Python's multiprocessing.
	isCopy bool
	// isDeepSpeedLauncher says that it starts DeepSpeed's ranks on this node. It kills them 30 s after it gets SIGTERM.
	isDeepSpeedLauncher bool
	// elasticRun is the id that torchrun gives to its ranks; empty if the process has none.
	elasticRun string
}

// signalSet is a mask of /proc/PID/status.
type signalSet uint64

func (s signalSet) has(signals ...unix.Signal) bool {
	return !slices.ContainsFunc(signals, func(sig unix.Signal) bool { return s&(1<<(sig-1)) == 0 })
}

// Read returns the trees that some processes form. pids lists parents before their children.
// It blocks while the memory of one of the processes is locked, as by a page fault on a file system that hangs.
func Read(pids []int) (roots []*Process) {
	known := make(map[int]*Process, len(pids))
	for _, pid := range pids {
		stat, err := procstat.Read(pid)
		if err != nil || !stat.Alive() {
			continue
		}
		p := describe(stat)
		known[pid] = p
		if parent := known[p.Parent]; parent != nil {
			parent.children, p.depth = append(parent.children, p), parent.depth+1
		} else {
			roots = append(roots, p)
		}
	}
	return roots
}

func describe(stat procstat.Stat) *Process {
	read := func(name string) string { return procowner.ReadFile(stat.PID, name) } // What the kernel withholds counts as absent.
	status, arguments := read("status"), read("cmdline")
	p := &Process{
		Stat: stat, executable: stat.Name, waitsIn: read("wchan"),
		caught: parseSignals(status, "SigCgt"), ignored: parseSignals(status, "SigIgn"),
		isCopy:     isForked(read("stat")) || strings.Contains(arguments, "\x00from multiprocessing."),
		elasticRun: between("\x00"+read("environ"), "\x00TORCHELASTIC_RUN_ID=", "\x00"),
	}
	p.isDeepSpeedLauncher = strings.Contains(arguments, "\x00deepspeed.launcher.launch\x00")
	p.input = procowner.Readlink(stat.PID, "fd/0")
	if path := procowner.Readlink(stat.PID, "exe"); path != "" {
		p.executable = filepath.Base(strings.TrimSuffix(path, " (deleted)"))
	}
	return p
}

func between(text, before, after string) string {
	_, text, _ = strings.Cut(text, before)
	text, _, _ = strings.Cut(text, after)
	return text
}

func parseSignals(status, name string) signalSet {
	mask, _ := strconv.ParseUint(between(status, "\n"+name+":\t", "\n"), 16, 64)
	return signalSet(mask)
}

// isForked reads the kernel's flag PF_FORKNOEXEC from the text of /proc/PID/stat.
func isForked(stat string) bool {
	const flagsAfterName, forkedWithoutExec = 6, 0x40
	fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
	if len(fields) <= flagsAfterName {
		return false
	}
	flags, _ := strconv.ParseUint(fields[flagsAfterName], 10, 64)
	return flags&forkedWithoutExec != 0
}

// IsRunning reports whether the process is alive now. A new process with the same id does not count.
func (p *Process) IsRunning() bool {
	now, err := procstat.Read(p.PID)
	return err == nil && now.StartTicks == p.StartTicks && now.Alive()
}

// HasRunningChild reports whether any of the children that the process had is alive now.
func (p *Process) HasRunningChild() bool {
	return slices.ContainsFunc(p.children, (*Process).IsRunning)
}

// contains reports whether the process or one of its descendants passes a test.
func (p *Process) contains(test func(*Process) bool) bool {
	return test(p) || slices.ContainsFunc(p.children, func(child *Process) bool { return child.contains(test) })
}
