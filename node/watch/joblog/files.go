package joblog

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/watch/firsterror"
	"github.com/muster-hpc/muster/node/watch/trainlog"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// maxNamedFiles covers both streams of 256 tasks and of the script. Beyond that the lowest ranks are read.
	maxNamedFiles = 520
	// maxFoundFiles bounds the descriptors that the agent holds for an attempt.
	maxFoundFiles = 64
	// burstTime is more than it takes to print a log, and less than the second pause between the rounds of a new step.
	burstTime = firstInterval * 3 / 2
)

// identity tells files apart, whatever their names.
type identity struct{ device, inode uint64 }

// file is a file that is followed.
type file struct {
	Source
	// id is zero until the file has been opened.
	id identity
	// found is nil for a file that is known by name.
	found   *foundFile
	sharing sharing
	// scanner is shared by a program's standard output and standard error.
	scanner *trainlog.Scanner
	// namedBy is the step of a file that is known by name. The progress file and the heartbeats serve every step, and
	// count as the script's.
	namedBy       uint32
	isForAllSteps bool
	// hasReported is set once a failure has been reported while the file was followed.
	hasReported bool
	// errors finds uncaught errors. The last one was read at errorTime, after errorRises rises of the scanner.
	errors     *firsterror.Detector
	errorTime  time.Time
	errorRises int
	// steppedAt is when its last steps were read.
	steppedAt time.Time
	// beforeTraining is how far the file had been read when the latest steps began. It becomes errorsFrom if they go on.
	beforeTraining, errorsFrom int64

	// start is where the attempt's output begins, and offset where the next line does. Both need isPlaced.
	start, offset int64
	isPlaced      bool
	// backlogEnd is the size that the file had when reading fell behind.
	backlogEnd int64
	// replayUntil is how far an earlier agent has read.
	replayUntil int64
	// readAt is when the file was last read to its end, so the lines from offset on are no older. lastReadAt is the
	// value that it had before the present round.
	readAt, lastReadAt time.Time
	// hasEnded is set when no running step names the file, and isDone after its last reading.
	hasEnded, isDone bool
	// hasNamedFormat is set once an output file or the progress file has had a step of a framework with a pattern name.
	hasNamedFormat bool
	// failures counts the rounds in a row in which it could not be read.
	failures int
	// isBusy is set while a call waits for its file system.
	isBusy atomic.Bool
}

// step returns the step that writes a file. That of the script may have copies of the lines of all steps.
func (f *file) step() uint32 {
	if f.found != nil {
		return f.found.step
	}
	return f.namedBy
}

func (f *file) isScripts() bool { return f.step() == environ.BatchStep }

// isOver reports whether the step that names a file has ended, and its last lines are read.
func (f *file) isOver() bool { return f.hasEnded && f.isDone }

// key names a file in the memory.
func (f *file) key() string {
	if f.found == nil {
		return f.Path
	}
	return fmt.Sprintf("%d:%d", f.id.device, f.id.inode)
}

// fileSet has the files of an attempt.
type fileSet struct {
	patterns trainlog.Patterns
	recovery *apiv1.RecoveryPolicy
	memory   memory
	// burstTime is that of the files' scanners.
	burstTime time.Duration
	// heartbeats has only a scanner, and is not among all.
	heartbeats *file
	// all is in the order of addition, with a standard error before its standard output.
	all []*file
	// isFull is set once a file had to be left out.
	isFull bool
}

func newFileSet(patterns trainlog.Patterns, recovery *apiv1.RecoveryPolicy, m memory) fileSet {
	heartbeats := &file{scanner: trainlog.NewScanner(trainlog.Patterns{}), namedBy: environ.BatchStep, isForAllSteps: true}
	return fileSet{patterns: patterns, recovery: recovery, memory: m, burstTime: burstTime, heartbeats: heartbeats}
}

// add gives a file the scanner of its sibling, which may be nil.
func (s *fileSet) add(f, sibling *file) {
	if sibling != nil {
		f.scanner = sibling.scanner
	} else {
		f.scanner = trainlog.NewScanner(s.patterns)
		f.scanner.BurstTime = s.burstTime
	}
	f.readAt, f.errors = clustertime.Now(), firsterror.NewDetector(s.recovery)
	s.memory.restore(f)
	s.all = append(s.all, f)
}

// takeNames adds the files of new steps, and marks those of ended ones.
func (s *fileSet) takeNames(steps map[uint32][]Task, progressFile string) {
	named := map[string]*file{}
	for _, f := range s.all {
		if f.found == nil {
			named[f.Path], f.hasEnded = f, true
		}
	}
	take := func(step uint32, source Source, sibling *file) *file {
		switch {
		case source.Path == "" || source.Path == os.DevNull:
		case named[source.Path] != nil:
			if f := named[source.Path]; f.hasEnded {
				f.hasEnded = false
				f.rename(step)
			}
		case len(named) == maxNamedFiles:
			s.isFull = true
		default:
			named[source.Path] = &file{Source: source, namedBy: step, isForAllSteps: source.Path == progressFile}
			s.add(named[source.Path], sibling)
		}
		return named[source.Path]
	}
	take(environ.BatchStep, Source{Path: progressFile}, nil)
	for _, step := range slices.Backward(slices.Sorted(maps.Keys(steps))) { // The script has the highest id.
		for _, task := range steps[step] {
			take(step, task.Stdout, take(step, task.Stderr, nil))
		}
	}
}

func (s *fileSet) find(id identity) *file {
	for _, f := range s.all {
		if f.id == id && id != (identity{}) {
			return f
		}
	}
	return nil
}

// takeFindings takes in the result of a search.
func (s *fileSet) takeFindings(result searchResult) {
	for _, f := range s.all {
		f.sharing.wasSearched = f.sharing.wasSearched || slices.Contains(result.steps, f.step())
	}
	for _, n := range result.findings {
		switch f := cmp.Or(s.find(n.id), s.findByName(n)); {
		case f != nil && f.found != nil:
			f.reopen(n)
		case f != nil:
			f.sharing.writers = n.writers
		case s.isCopyOfOwnOutput(n):
		case s.makeRoom():
			s.addFinding(n)
		default:
			s.isFull = true
		}
	}
}

// awaitsScriptsWriters reports whether the script's output stays unread until a search has found who writes it.
func (s *fileSet) awaitsScriptsWriters() bool {
	return slices.ContainsFunc(s.all, func(f *file) bool { return f.isScripts() && f.MayBeShared && !f.sharing.wasSearched })
}

// findByName returns the named file that a finding is, although it has not been opened yet; otherwise nil.
func (s *fileSet) findByName(n *finding) *file {
	for _, f := range s.all {
		if f.found == nil && f.Path == n.path && (n.isOnHost || f.IsSpool) {
			return f
		}
	}
	return nil
}

// isCopyOfOwnOutput reports whether all that the job writes to a finding is also in a file that no other job writes.
func (s *fileSet) isCopyOfOwnOutput(n *finding) bool {
	original := s.find(n.copyOf)
	return original != nil && original.found == nil && !original.MayBeShared && !n.hasOwnLines
}

func (s *fileSet) addFinding(n *finding) {
	f := &file{Source: Source{Path: n.path}, id: n.id, found: &foundFile{finding: *n, pin: new(pin)}, isPlaced: true}
	f.sharing.writers = n.writers
	// A task's file that the agent does not see under its name is in the attempt's private /tmp.
	isPrivate := slices.ContainsFunc(s.all, func(f *file) bool { return f.found == nil && f.Path == n.path })
	if isFresh := !n.keepsContent || n.created.After(s.memory.began) || isPrivate; !isFresh {
		f.start, f.offset = n.size, n.size
	}
	s.add(f, s.find(n.stderr))
	if f.start > 0 && f.sharing.findPosition() > 0 { // The program's first lines cannot be told from older ones.
		f.scanner.NoteGap()
		f.found.hasMissedLines = f.replayUntil == 0 && n.modified.After(s.memory.began)
	}
}

// makeRoom forgets a closed file if no further one can be found otherwise.
func (s *fileSet) makeRoom() bool {
	found := 0
	for _, f := range s.all {
		if f.found != nil {
			found++
		}
	}
	if found < maxFoundFiles {
		return true
	}
	closed := slices.IndexFunc(s.all, func(f *file) bool { return f.found != nil && f.isDone })
	if closed >= 0 {
		s.all = slices.Delete(s.all, closed, closed+1)
	}
	return closed >= 0
}

func (s *fileSet) dropEnded() {
	s.all = slices.DeleteFunc(s.all, (*file).isOver)
}

func (s *fileSet) listLogs() map[uint32][]Log {
	logs := map[uint32][]Log{}
	for _, f := range s.all {
		if n := f.found; n != nil && n.isOnHost && !f.sharing.hasOtherWriters && !f.sharing.isOn() && !n.isBinary {
			logs[n.step] = append(logs[n.step], Log{f.Path, f.start})
		}
	}
	return logs
}

func (s *fileSet) findErrorTime() (latest time.Time) {
	const stepsToSurvive = 2 // Another rank may still log one.
	for _, f := range s.all {
		if f.scanner.Rises()-f.errorRises < stepsToSurvive && f.errorTime.After(latest) {
			latest = f.errorTime
		}
	}
	return latest
}

func (s *fileSet) release() {
	for _, f := range s.all {
		if f.found != nil {
			f.found.pin.release()
		}
	}
}
