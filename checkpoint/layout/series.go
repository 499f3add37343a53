package layout

import (
	"cmp"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
)

// This file goes through a directory's saves from the newest, and decides how much work the older ones get.

// Depth says what a look does with a checkpoint that it does not remember, if a later one of the same series is sound.
// Those that it leaves out are reported as unread.
type Depth int

const (
	// All judges every checkpoint.
	All Depth = iota
	// Gradual judges some more in each look, so it needs a Memory.
	Gradual
	// Urgent judges older ones only while that costs next to nothing.
	Urgent
)

const (
	// These are numbers of files. At 2 ms for each, a gradual look takes some seconds.
	gradualEffort, urgentEffort = 50_000, 1000
	// An urgent look asks when an older entry was written only for the next steps and the lowest. A training goes back to one
	// of the former, or begins anew with the latter.
	urgentNext, urgentLowest = 128, 16
	// thoroughStamps is how many stamps a look compares before it takes only two of each older checkpoint.
	thoroughStamps = 50
)

// Recorded is what a ledger says of a checkpoint that a scan has found complete.
type Recorded struct {
	Manifest    string
	WeightsOnly bool
	// Saved is the time of its newest file.
	Saved time.Time
}

// yield sums up the checkpoints that a part of a look has found.
type yield struct {
	// sound counts those to resume from, and doubtful those that are not complete.
	sound, doubtful, files int
	lastWrite              time.Time
	lastPath               string
}

func (y *yield) add(other yield) {
	y.sound, y.doubtful, y.files = y.sound+other.sound, y.doubtful+other.doubtful, y.files+other.files
	y.lastPath = cmp.Or(other.lastPath, y.lastPath)
	if other.lastWrite.After(y.lastWrite) {
		y.lastWrite = other.lastWrite
	}
}

// count adds a checkpoint with so many files to the look's yield.
func (l *look) count(f checkpoint.Found, files int) {
	one := yield{files: files, lastWrite: f.Last, lastPath: f.Path}
	isOfUnknownLayout := f.Verdict == unknown && f.Format == 0 && !f.Unread // No older save would get a better verdict.
	switch {
	case f.Verdict != complete && !isOfUnknownLayout, slices.Contains(l.o.Rejected, f.Manifest):
		one.doubtful = 1
	case !f.WeightsOnly:
		one.sound = 1
	}
	l.yield.add(one)
}

// yieldOf returns what a part of the look finds.
func (l *look) yieldOf(part func()) yield {
	before := l.yield
	l.yield = yield{}
	part()
	own := l.yield
	before.add(own)
	l.yield = before
	return own
}

// numbered is an entry with the step in its name, or 0. The entries of a series differ only in their numbers.
type numbered struct {
	entry
	step   uint64
	series string
	// info is nil until it is needed, or if there is none.
	info fs.FileInfo
	// isFarBack is set if the look does not ask for info.
	isFarBack bool
}

func guessStep(name string) uint64 {
	step, _ := stepInName(name)
	return step
}

// visitNewestFirst visits some entries of a directory by falling steps. If there is more than can be looked at, the newest
// are what matters.
func (l *look) visitNewestFirst(d *dir, entries []entry, stepOf func(name string) uint64, visit func(entry)) {
	rest := make([]numbered, len(entries))
	for i, e := range entries {
		rest[i] = numbered{entry: e, step: stepOf(e.name), series: numberInName.ReplaceAllString(e.name, "0")}
	}
	slices.SortStableFunc(rest, func(a, b numbered) int { return cmp.Compare(b.step, a.step) })
	// newest has, by series, what the sound step with the latest files has yielded.
	newest := map[string]yield{}
	for len(rest) > 0 {
		end := 1 // The ranks or the parts of one step may each have an entry.
		for end < len(rest) && rest[end].step == rest[0].step {
			end++
		}
		hadSound := len(newest) > 0
		l.visitStep(d, rest[:end], newest, visit)
		if rest = rest[end:]; !hadSound && len(newest) > 0 {
			l.each(len(rest), func(i int) {
				e := &rest[i]
				if e.isFarBack = l.o.Depth == Urgent && i >= urgentNext && i < len(rest)-urgentLowest; !e.isFarBack {
					e.info, _ = fs.Stat(l.fsys, path.Join(d.path, e.name))
				}
			})
		}
	}
}

// visitStep visits the entries of one step, and adds it to newest if it is sound.
func (l *look) visitStep(d *dir, entries []numbered, newest map[string]yield, visit func(entry)) {
	bySeries, isSound := map[string]yield{}, l.o.Depth != All
	for _, e := range entries {
		at, later := path.Join(d.path, e.name), newest[e.series]
		// After a rollback, a lower step is the newer save.
		isOld := later.sound > 0 && e.info != nil && !e.info.ModTime().After(later.lastWrite)
		isTooCostly := isOld && !l.mayAfford(later.files) && !l.isRemembered(at, e.info)
		if isTooCostly || later.sound > 0 && e.isFarBack {
			l.postpone(at, e.step)
			continue
		}
		outer := l.old
		if isOld {
			l.old = oldEntry{at, e.info}
		}
		found := l.yieldOf(func() { visit(e.entry) })
		l.old, isSound = outer, isSound && found.doubtful == 0
		// Other numbered directories hold whole trainings, such as the trials of a sweep.
		if isSave := found.lastPath == at || savedName.MatchString(e.name); isSave && !isOld {
			found.add(bySeries[e.series])
			bySeries[e.series] = found
		}
	}
	for series, found := range bySeries { // The order does not matter.
		if isSound && found.sound > 0 {
			newest[series] = found
		}
	}
}

// oldEntry is an entry whose series has a later sound save. It is zero outside such an entry.
type oldEntry struct {
	path string
	info fs.FileInfo
}

// mayAfford reports whether the look judges another old checkpoint, which probably has so many files.
func (l *look) mayAfford(files int) bool {
	const bytesPerFile = 64 << 10 // Reading that much takes as long as asking for a file.
	spent := l.listed.Load() + l.opened.Load() + (l.read.Load()+l.streamed.Load())/bytesPerFile
	if l.o.Depth == Urgent {
		return spent+int64(files) <= urgentEffort
	}
	return spent < gradualEffort
}

// postpone reports an entry as unread, and keeps what is remembered of it and of the checkpoints in it.
func (l *look) postpone(at string, step uint64) {
	if len(l.found) < maxFound {
		l.found = append(l.found, checkpoint.Found{
			Path: at, Step: step, Verdict: unknown, Unread: true, IsPostponed: true, Reason: "it has not been checked yet",
		})
	}
	if l.o.Memory == nil {
		return
	}
	for inner, r := range l.o.Memory.Checkpoints {
		if rest, isBelow := strings.CutPrefix(inner, at); isBelow && (rest == "" || rest[0] == '/') {
			l.next.Checkpoints[inner] = r
		}
	}
}

// recorded returns what the ledger says of a candidate, if its files are still the same.
func (c *candidate) recorded() (r Recorded, isSame bool) {
	r = c.look.o.Recorded[path.Join(c.look.o.Root, c.path)]
	return r, r.Manifest == c.manifest
}

// isEntered reports whether the candidate was found complete before, with the same sizes and times.
func (c *candidate) isEntered() bool {
	_, isRecorded := c.recorded()
	return isRecorded || c.manifest == c.look.o.Entered
}
