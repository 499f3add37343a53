package joblog

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/internal/procowner"
)

const (
	// searchShare: searches take one part in so many of a core, so they are rarer for a job with many open files.
	searchShare = 500
	// searchCredit is for how long that share is saved up.
	searchCredit = time.Minute
	// maxDescriptors bounds those that are looked at in a process. Logs are opened early, and have low numbers.
	maxDescriptors = 256
	// maxWriters bounds the descriptors of one file whose positions are read in each round.
	maxWriters = 128
)

// finding is a log that processes of the job have open for writing.
type finding struct {
	id identity
	// path is the file's name for those processes. isOnHost says that the user finds it there outside the job, too.
	path     string
	isOnHost bool
	size     int64
	// created is zero if the file system does not tell.
	created  time.Time
	modified time.Time
	step     uint32
	writers  []descriptor
	// keepsContent is set unless the file was opened as by ">".
	keepsContent bool
	// isOutput is set for a standard output or standard error, and for tee's copy of one.
	isOutput bool
	// stderr is the standard error of a process whose standard output this is; it may be zero.
	stderr identity
	// copyOf is the standard output of the tee that writes it; it may be zero. hasOwnLines is set if more than tee does.
	copyOf      identity
	hasOwnLines bool
}

// searchResult has the steps that ran during a search, and what their processes had open.
type searchResult struct {
	steps    []uint32
	findings []*finding
}

// search finds the logs that a job's processes have open.
type search struct {
	next   time.Time
	isBusy atomic.Bool
	// wantsStderr limits the search to the standard errors with certain paths; it may be nil.
	wantsStderr func(path string) bool
}

// run returns nothing if no search is due.
func (s *search) run(ctx context.Context, user userThreads, processes func() map[uint32][]int) searchResult {
	now := time.Now()
	if now.Before(s.next) {
		return searchResult{}
	}
	if earliest := now.Add(-searchCredit); s.next.Before(earliest) {
		s.next = earliest
	}
	p, err := await(ctx, &s.isBusy, func() (*pass, error) {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		began := readThreadTime()
		p := &pass{user: user, wantsStderr: s.wantsStderr, byName: map[mountedPath]*finding{}}
		for step, pids := range processes() {
			p.steps = append(p.steps, step)
			for _, pid := range slices.Sorted(slices.Values(pids)) {
				procowner.Do(pid, func() { p.searchProcess(step, pid) })
			}
		}
		p.cost = readThreadTime() - began
		return p, nil
	})
	if err != nil {
		s.next = now.Add(searchCredit)
		return searchResult{}
	}
	s.next = s.next.Add(searchShare * p.cost)
	return p.searchResult
}

func readThreadTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t) // Linux always has this clock.
	return time.Duration(t.Nano())
}

// pass is one search.
type pass struct {
	user        userThreads
	wantsStderr func(path string) bool
	searchResult
	// byName spares the file system a question for each process that has inherited a file. A value may be nil.
	byName map[mountedPath]*finding
	cost   time.Duration
}

type mountedPath struct {
	mount int
	path  string
}

func (p *pass) searchProcess(step uint32, pid int) {
	dir, err := os.Open(fmt.Sprintf("/proc/%d/fd", pid))
	if err != nil {
		return
	}
	defer dir.Close()
	// What a job starts through sudo, or another process that has got its id, is not the user's to look into.
	var stat unix.Stat_t
	if unix.Fstat(int(dir.Fd()), &stat) != nil || os.Geteuid() == 0 && stat.Uid != p.user.UID {
		return
	}
	if p.wantsStderr != nil {
		d := descriptor{pid: pid, number: "2"}
		if d.path, _ = os.Readlink(d.link()); filepath.IsAbs(d.path) && d.path != os.DevNull && p.wantsStderr(d.path) {
			p.takeDescriptor(step, d)
		}
		return
	}
	numbers, _ := dir.Readdirnames(maxDescriptors)
	command, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
	isTee := string(command) == "tee\n"
	var stderr identity
	var copies []*finding
	var buffer [unix.PathMax]byte
	for _, number := range slices.Backward(numbers) {
		length, err := unix.Readlinkat(int(dir.Fd()), number, buffer[:])
		if err != nil || buffer[0] != '/' {
			continue
		}
		path := string(buffer[:length])
		isOutput := number == "1" || number == "2" || isTee
		if path == os.DevNull || !isOutput && !isNamedLikeLog(path) {
			continue
		}
		n := p.takeDescriptor(step, descriptor{pid, number, path})
		if n == nil {
			continue
		}
		n.isOutput = n.isOutput || isOutput
		n.hasOwnLines = n.hasOwnLines || !isTee
		switch {
		case number == "2":
			stderr = n.id
		case number == "1":
			n.stderr = stderr
			for _, copied := range copies {
				copied.copyOf = n.id
			}
		case isTee:
			copies = append(copies, n)
		}
	}
}

// isNamedLikeLog keeps the search away from checkpoints, and from generated text, which may look like anything.
func isNamedLikeLog(path string) bool {
	path = strings.ToLower(path)
	name, extension := filepath.Base(path), filepath.Ext(path)
	if slices.Contains([]string{".log", ".out", ".err"}, extension) {
		return true
	}
	if !slices.Contains([]string{"", ".txt", ".csv", ".tsv", ".json", ".jsonl"}, extension) {
		return strings.HasPrefix(name, "log.") || strings.Contains(name, ".log.")
	}
	if extension == ".txt" {
		name += "/" + filepath.Base(filepath.Dir(path))
	}
	words := strings.FieldsFunc(name, func(r rune) bool { return r < 'a' || r > 'z' })
	return slices.ContainsFunc(words, func(word string) bool {
		return slices.Contains([]string{"log", "logs", "logging", "logfile", "metrics", "progress", "loss"}, word)
	})
}

// takeDescriptor returns nil unless a descriptor writes a regular file.
func (p *pass) takeDescriptor(step uint32, d descriptor) *finding {
	state, ok := d.readState()
	access := state.flags & unix.O_ACCMODE
	if !ok || access == unix.O_RDONLY {
		return nil
	}
	name := mountedPath{state.mount, d.path}
	n, isKnown := p.byName[name]
	if !isKnown && len(p.byName) < maxNamedFiles+2*maxFoundFiles {
		n = p.examine(step, d)
		p.byName[name] = n
	}
	if n != nil && len(n.writers) < maxWriters {
		n.writers = append(n.writers, d)
		n.keepsContent = n.keepsContent || state.flags&unix.O_APPEND != 0 || access == unix.O_RDWR
	}
	return n
}

func (p *pass) examine(step uint32, d descriptor) *finding {
	handle, err := d.openHandle()
	if err != nil {
		return nil
	}
	defer handle.Close()
	n := &finding{path: d.path, step: step}
	var stat unix.Statx_t
	err = p.user.Do(func() error {
		err := unix.Statx(int(handle.Fd()), "", unix.AT_EMPTY_PATH, unix.STATX_BASIC_STATS|unix.STATX_BTIME, &stat)
		n.id, n.size = identity{unix.Mkdev(stat.Dev_major, stat.Dev_minor), stat.Ino}, int64(stat.Size)
		if info, err := os.Stat(d.path); err == nil {
			n.isOnHost = identify(info) == n.id
		}
		return err
	})
	if err != nil || stat.Mode&unix.S_IFMT != unix.S_IFREG {
		return nil
	}
	if i := slices.IndexFunc(p.findings, func(other *finding) bool { return other.id == n.id }); i >= 0 {
		return p.findings[i]
	}
	n.modified = time.Unix(stat.Mtime.Sec, int64(stat.Mtime.Nsec))
	if stat.Mask&unix.STATX_BTIME != 0 {
		n.created = time.Unix(stat.Btime.Sec, int64(stat.Btime.Nsec))
	}
	p.findings = append(p.findings, n)
	return n
}
