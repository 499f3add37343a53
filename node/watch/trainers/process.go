package trainers

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/internal/procowner"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/ops/host/exits"
	"github.com/muster-hpc/muster/ops/host/procstat"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// maxWrites is a quarter of an hour of samples, which outlasts the pause between two searches for saves.
	maxWrites = 1024
	// tick is the unit of times in /proc.
	tick = 10 * time.Millisecond
)

// reading is what /proc says of a process at one moment.
type reading struct {
	procstat.Stat
	step uint32
	// written counts the bytes of its write calls, and of those of the children that it has waited for.
	written uint64
	// The rest is read only if that count has changed. writtenByMain is the part of its first thread.
	writtenByMain uint64
	input         string
	outputs       []string
	// program is the name of its executable file, which it does not take from a link.
	program string
	// places are read only if it may be saving.
	places []string
}

// write is what a process has written between two samples.
type write struct {
	from, to time.Time
	bytes    uint64
}

// process is what the samples have shown of one process.
type process struct {
	reading
	// parent is nil if that is no process of the attempt, as for a task.
	parent *process
	// end is zero while it runs.
	start, end time.Time
	// turn is the end of the last training that it has run as a child before its own; zero if there was none.
	turn time.Time
	// handle is nil once status is final. That stays nil if it is unknown.
	handle *exits.Process
	status *unix.WaitStatus
	writes []write
	// savesIn is the last directory in which it has surely saved.
	savesIn string
	// isEndRead is set once the output has been read after its exit.
	isEndRead bool
	// mayHaveRaised is set if it ran when an uncaught error was printed, and isStray once it is reported as a stray crash.
	mayHaveRaised, isStray bool
}

// read returns false if a process has exited. before is its last reading, if it has one.
func read(pid int, before reading) (reading, bool) {
	stat, err := procstat.Read(pid)
	if err != nil || !stat.Alive() {
		return reading{}, false
	}
	r := before
	r.Stat, r.written = stat, max(before.written, readWritten(pid, "io"))
	if r.written > before.written {
		r.writtenByMain = max(before.writtenByMain, readWritten(pid, fmt.Sprintf("task/%d/io", pid)))
	}
	if r.written > before.written || r.Name != before.Name {
		r.input, r.outputs = procowner.Readlink(pid, "fd/0"), []string{procowner.Readlink(pid, "fd/1"), procowner.Readlink(pid, "fd/2")}
	}
	if r.Name != before.Name {
		r.program = path.Base(procowner.Readlink(pid, "exe"))
	}
	if r.written-before.written >= chatterBytes || r.Name != before.Name {
		r.places = readPlaces(pid, before.places)
	}
	return r, true
}

// readWritten returns 0 for a process that withholds its counts.
func readWritten(pid int, file string) (written uint64) {
	_, _ = fmt.Sscanf(procowner.ReadFile(pid, file), "rchar: %d\nwchar: %d", new(uint64), &written)
	return written
}

func startTime(stat procstat.Stat, now time.Time) time.Time {
	return now.Add(time.Duration(stat.StartTicks)*tick - time.Duration(run.BootNow()))
}

// update takes in the reading at the end of the time between two samples.
func (p *process) update(r reading, from, to time.Time) {
	bytes := r.written - p.written
	if hasWaitedForChild := r.ChildMinorFaults != p.ChildMinorFaults; hasWaitedForChild {
		bytes = r.writtenByMain - p.writtenByMain
	}
	if p.reading = r; bytes > 0 {
		p.writes = append(p.writes[max(0, len(p.writes)+1-maxWrites):], write{from, to, bytes})
	}
}

// readStatus reports whether the status of a process that has exited is final.
func (p *process) readStatus() bool {
	if p.handle == nil {
		return true
	}
	status, isKnown := p.handle.Status()
	if isKnown {
		p.status = &status
	}
	if isKnown || exits.Source() == "" {
		p.release()
	}
	return p.handle == nil
}

func (p *process) release() {
	if p.handle != nil {
		p.handle.Close()
		p.handle = nil
	}
}

func (p *process) hasSaved() bool { return p.savesIn != "" }

func (p *process) hasExited() bool { return !p.end.IsZero() }

// wasAliveSince reports whether the process has run at some time or later.
func (p *process) wasAliveSince(at time.Time) bool { return !p.hasExited() || !p.end.Before(at) }

func (p *process) bytesBetween(from, to time.Time) (bytes uint64) {
	for _, w := range slices.Backward(p.writes) {
		if !w.to.After(from) {
			break
		}
		if w.from.Before(to) {
			bytes += w.bytes
		}
	}
	return bytes
}

// hasWrittenDuring takes a process that has exited.
func (p *process) hasWrittenDuring(other *process) bool {
	return slices.ContainsFunc(p.writes, func(w write) bool { return w.from.After(other.start.Add(tick)) && w.to.Before(other.end) })
}

// wasKilledSilent reports whether the process has outlived a sample without a write, and had no chance to flush a buffer.
func (p *process) wasKilledSilent() bool {
	return p.hasFailed() && p.status.Signaled() && len(p.writes) == 0 && p.end.Sub(p.start) > longestPause
}

// hasFailed reports whether the process is known to have ended with an error or by a signal.
func (p *process) hasFailed() bool { return p.status != nil && *p.status != 0 }

// describeExit returns nil if the status is unknown, or says nothing.
func (p *process) describeExit() *apiv1.TaskExit {
	if p.status == nil || p.isPooled() {
		return nil
	}
	return &apiv1.TaskExit{Code: uint32(max(0, p.status.ExitStatus())), Signal: uint32(max(0, p.status.Signal()))}
}

// hasCrashed is hasFailed without the ways in which a script or its supervisor gets rid of a process.
func (p *process) hasCrashed() bool {
	if !p.hasFailed() || slices.Contains([]unix.Signal{unix.SIGHUP, unix.SIGINT, unix.SIGPIPE, unix.SIGTERM}, p.status.Signal()) {
		return false
	}
	return p.parent == nil || p.parent.hasOutlived(p) && p.findTask().hasOutlived(p)
}

// hasOutlived allows for a shell that exits with its last command, because two such exits are noticed in any order.
func (p *process) hasOutlived(child *process) bool {
	return p.wasAliveSince(child.end) || child.end.Sub(p.end) < exitSlack && !p.hasWrittenDuring(child)
}

func (p *process) findTask() *process {
	for p.parent != nil {
		p = p.parent
	}
	return p
}

func (p *process) isAncestorOf(other *process) bool {
	return other.parent != nil && (other.parent == p || p.isAncestorOf(other.parent))
}

// filters reports whether the process follows another in a pipeline, as tee does.
func (p *process) filters(other *process) bool {
	return p != other && isPipe(p.input) && slices.Contains(other.outputs, p.input)
}

// captures reports whether the process reads the output of a descendant, as a driver does that prints it.
func (p *process) captures(other *process) bool {
	isOwnPipe := func(output string) bool { return isPipe(output) && !slices.Contains(p.outputs, output) }
	return p.isAncestorOf(other) && slices.ContainsFunc(other.outputs, isOwnPipe)
}

// writesOnlyToFiles reports whether nothing can pass the process's output on.
func (p *process) writesOnlyToFiles() bool { return !slices.ContainsFunc(p.outputs, isPipe) }

func isPipe(target string) bool {
	return strings.HasPrefix(target, "pipe:") || strings.HasPrefix(target, "/dev/pts/")
}

// isPooled reports whether the process is a worker of Ray, which kills those that are done. Their statuses say nothing.
func (p *process) isPooled() bool { return p.parent != nil && p.parent.Name == "raylet" }

// isMusters reports whether the process is one of Muster's commands, or a helper of one. None of them trains.
func (p *process) isMusters() bool {
	return p.relays() || p.program == "muster-slurm" || p.program == "muster-srun"
}

// relays reports whether it is one of those that pass on the output of others.
func (p *process) relays() bool { return p.Name == "srun" || p.Name == "muster" }
