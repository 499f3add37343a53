package procstat

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"syscall"
)

// TicksPerSecond is the unit of the times in a Stat (USER_HZ, which is 100 on every supported architecture).
const TicksPerSecond = 100

// Stat holds the fields of /proc/PID/stat that Muster uses; see proc_pid_stat(5).
type Stat struct {
	// PID is the id of the process, or of the thread in the result of Threads.
	PID int
	// Name is the program's name, which the kernel shortens to 15 bytes.
	Name string
	// State is the kernel's letter: R, S, D (uninterruptible), T (stopped), t (traced), Z (zombie), X (dead), and others.
	State byte
	// Parent is the PID of the parent.
	Parent int
	// MinorFaults counts the page faults that needed no storage.
	MinorFaults uint64
	// ChildMinorFaults counts those of the children that the process has waited for.
	ChildMinorFaults uint64
	// MajorFaults counts the page faults that needed storage.
	MajorFaults uint64
	// UserTicks and SystemTicks are the CPU time of the process itself.
	UserTicks, SystemTicks uint64
	// ChildUserTicks and ChildSystemTicks are the CPU time of the children that the process has waited for.
	ChildUserTicks, ChildSystemTicks uint64
	// ThreadCount is the number of the process's threads. It includes an exited first thread.
	ThreadCount int
	// StartTicks is the time from boot to the start of the process. With the PID it identifies a process until the next boot.
	StartTicks uint64
	// VirtualBytes is the size of the address space.
	VirtualBytes uint64
	// ResidentPages is the resident set size.
	ResidentPages uint64
	// EnvironmentStart is the address of the environment's strings; 0 if the kernel withholds it.
	EnvironmentStart uint64
}

// Exited reports whether the thread, or the process's first thread, is a zombie or dead. See Alive for the whole process.
func (s Stat) Exited() bool { return s.State == 'Z' || s.State == 'X' }

// Alive reports whether any thread of the process is left. A killed process shows as a zombie once its first thread has exited,
// but it holds its files, ports and devices until the last one has.
func (s Stat) Alive() bool { return !s.Exited() || s.ThreadCount > 1 }

// Stopped reports whether a signal or a tracer has stopped the process.
func (s Stat) Stopped() bool { return s.State == 'T' || s.State == 't' }

// Read returns the status of a process. The error matches fs.ErrNotExist if there is no such process.
func Read(pid int) (Stat, error) {
	return readFile("/proc/" + strconv.Itoa(pid) + "/stat")
}

// IsAlive reports whether a process exists and any of its threads is left.
func IsAlive(pid int) bool {
	stat, err := Read(pid)
	return err == nil && stat.Alive()
}

// LiveThread returns the first thread of the process that has not exited, or s if there is none.
func (s Stat) LiveThread() Stat {
	if !s.Exited() || !s.Alive() {
		return s
	}
	threads, _ := Threads(s.PID) // none if the process is gone
	for _, thread := range threads {
		if !thread.Exited() {
			return thread
		}
	}
	return s
}

// All returns every visible process, zombies included. Processes that start or end during the scan may be missing.
func All() ([]Stat, error) {
	return readDir("/proc")
}

// Threads returns the threads of a process. The error matches fs.ErrNotExist if there is no such process.
func Threads(pid int) ([]Stat, error) {
	return readDir("/proc/" + strconv.Itoa(pid) + "/task")
}

func readDir(dir string) ([]Stat, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("list processes: %w", normalizeGone(err))
	}
	var all []Stat
	for _, entry := range entries {
		if _, err := strconv.Atoi(entry.Name()); err != nil {
			continue
		}
		stat, err := readFile(dir + "/" + entry.Name() + "/stat")
		if err != nil {
			continue // ended since the listing, or hidden by hidepid
		}
		all = append(all, stat)
	}
	return all, nil
}

func readFile(path string) (Stat, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return Stat{}, normalizeGone(err)
	}
	stat, err := parse(string(text))
	if err != nil {
		return Stat{}, fmt.Errorf("parse %s: %w", path, err)
	}
	return stat, nil
}

// normalizeGone makes ESRCH, the error for a process that is reaped between open and read, match fs.ErrNotExist too.
func normalizeGone(err error) error {
	if errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("%w: %w", fs.ErrNotExist, err)
	}
	return err
}

// Field numbers of proc_pid_stat(5).
const (
	fieldState            = 3
	fieldParent           = 4
	fieldMinorFaults      = 10
	fieldChildMinorFaults = 11
	fieldMajorFaults      = 12
	fieldUserTime         = 14
	fieldSystemTime       = 15
	fieldChildUserTime    = 16
	fieldChildSystemTime  = 17
	fieldThreadCount      = 20
	fieldStartTime        = 22
	fieldVirtualSize      = 23
	fieldResidentSize     = 24
	fieldEnvironmentStart = 50
)

func parse(text string) (Stat, error) {
	// The name may contain spaces, newlines and parentheses, so it ends at the last parenthesis.
	pidText, rest, _ := strings.Cut(text, " (")
	nameEnd := strings.LastIndexByte(rest, ')')
	if nameEnd < 0 {
		return Stat{}, errors.New("no name in parentheses")
	}
	fields := strings.Fields(rest[nameEnd+1:])
	lastField := len(fields) + fieldState - 1
	if lastField < fieldResidentSize {
		return Stat{}, fmt.Errorf("%d fields, want at least %d", lastField, fieldResidentSize)
	}

	pid, err := strconv.Atoi(pidText)
	number := func(field int) uint64 {
		value, fieldErr := strconv.ParseUint(fields[field-fieldState], 10, 64)
		err = errors.Join(err, fieldErr)
		return value
	}
	stat := Stat{
		PID:              pid,
		Name:             rest[:nameEnd],
		State:            fields[0][0],
		Parent:           int(number(fieldParent)),
		MinorFaults:      number(fieldMinorFaults),
		ChildMinorFaults: number(fieldChildMinorFaults),
		MajorFaults:      number(fieldMajorFaults),
		UserTicks:        number(fieldUserTime),
		SystemTicks:      number(fieldSystemTime),
		ChildUserTicks:   number(fieldChildUserTime),
		ChildSystemTicks: number(fieldChildSystemTime),
		ThreadCount:      int(number(fieldThreadCount)),
		StartTicks:       number(fieldStartTime),
		VirtualBytes:     number(fieldVirtualSize),
		ResidentPages:    number(fieldResidentSize),
	}
	if lastField >= fieldEnvironmentStart {
		stat.EnvironmentStart = number(fieldEnvironmentStart)
	}
	if err != nil {
		return Stat{}, err
	}
	return stat, nil
}
