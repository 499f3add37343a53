package layout

import (
	"cmp"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/internal/savename"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Bounds of one look.
const (
	maxFiles    = 500_000          // files and directories listed: 50 checkpoints of 10,000 ranks
	maxOpened   = 100_000          // files opened; the highest steps are read first
	maxLevels   = 8                // directories below the one looked at; frameworks use up to 4
	maxRead     = 4 << 30          // bytes read
	maxMetadata = 16 << 30         // bytes of a .metadata, which is streamed; a 70B model has 288 MB for each 1,024 ranks
	maxMarker   = 64 << 20         // bytes of a marker that must be parsed; known ones have a few MiB
	maxFound    = 10_000           // checkpoints returned
	settle      = 15 * time.Second // a checkpoint that changed within this time may be changing still: ranks finish seconds apart
	lateAfter   = 30 * time.Second // clocks of the nodes that write may differ by this
)

// Options say what is known about who writes.
type Options struct {
	// Root is the absolute path of the directory; its last part is its name, which matters if it is a checkpoint itself.
	Root string
	// Only, if set, is the one entry of the directory that is looked at.
	Only string
	// Declared are the directories that the job declared, absolute: they and those above them hold checkpoints and are none, whatever they are called.
	// Those below the root are passed over, because they are looked at by themselves.
	Declared []string
	// Format is the layout to expect; unspecified means any. DECLARED takes the root, or Only, for a checkpoint and judges nothing.
	Format apiv1.CheckpointFormat
	// Layout, if set, describes the saves, and no other layout is looked for. With Format DESCRIBED, Only is a save whatever its name.
	Layout *apiv1.SaveLayout
	// Since leaves out checkpoints whose newest file is older; zero leaves out none.
	Since time.Time
	// IsShallow looks only at the directory's own entries, and not into directories that are older than Since.
	IsShallow bool
	// Spared are the absolute paths that Since does not leave out.
	Spared []string
	// Now is the time by the file system's clock.
	Now time.Time
	// Writing tells that a process lives that may write there.
	Writing bool
	// Ranks is the number of processes that save, where it is known; some layouts don't tell it. 0 if not.
	Ranks int
	// LikelyRanks is the number of processes that the job's allocation suggests, or 0. It can confirm that all ranks saved,
	// never refute it.
	LikelyRanks int
	// Entered, if set, is the manifest with which the checkpoint was entered as complete. While it is still that, only some of its files are
	// opened again.
	Entered string
	// Recorded is Entered for many checkpoints, by their absolute paths.
	Recorded map[string]Recorded
	// Rejected are the manifests of complete checkpoints that the job does not resume from.
	Rejected []string
	// Depth says how much work older checkpoints get.
	Depth Depth
	// SamplesWeights has a few megabytes read of each checkpoint that is not partial, to find out whether its weights are finite.
	SamplesWeights bool
	// Each, if set, calls do for every number below n, several at a time: file systems answer many questions in the time of one.
	Each func(n int, do func(i int))
	// Memory, if set, is what an earlier look at the same directory remembered. It is brought up to date.
	Memory *Memory
}

// look is one call of Judge.
type look struct {
	fsys   fs.FS
	o      Options
	listed atomic.Int64
	opened atomic.Int64
	// read counts bytes. Those that are streamed have a bound of their own.
	read, streamed atomic.Int64
	// listings has what dir.list has found since the last verdict, by path. A candidate need not list that again.
	listings map[string][]fs.DirEntry
	// stamps counts those that were compared.
	stamps int
	yield  yield
	old    oldEntry
	found  []checkpoint.Found
	full   bool // there is more than is listed in one look, and that is said
	next   *Memory
	// pattern is nil unless the options have a layout.
	pattern *savename.Pattern
}

// each calls do for every number below n.
func (l *look) each(n int, do func(i int)) {
	if l.o.Each != nil {
		l.o.Each(n, do)
		return
	}
	for i := range n {
		do(i)
	}
}

// Judge finds the checkpoints below a directory and gives each a verdict, ordered by path. Paths are relative to the directory; that of the
// directory itself is ".". What can't be read is reported as unknown, with Unread set.
func Judge(fsys fs.FS, o Options) []checkpoint.Found {
	l := &look{fsys: fsys, o: o, next: newMemory(), listings: map[string][]fs.DirEntry{}, pattern: savename.Compile(o.Layout)}
	root := &dir{look: l, path: ".", name: path.Base(o.Root)}
	switch {
	case o.Only != "":
		l.only(root)
	case o.Format == apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED && !l.holds("."):
		l.add(&candidate{look: l, path: ".", name: root.name, dir: true, layout: declared})
	case l.isDescribed(".") && !l.holds("."):
		l.add(l.newDescribed(nil, ".", entry{name: root.name, dir: true}))
	case l.followsPattern():
		l.walkDescribed(root, 0)
	default:
		l.walk(root, 0)
	}
	if o.Memory != nil {
		*o.Memory = *l.next
	}
	slices.SortFunc(l.found, func(a, b checkpoint.Found) int { return cmp.Compare(a.Path, b.Path) })
	return l.found
}

// only looks at one entry of the root.
func (l *look) only(root *dir) {
	if err := root.list(); err != nil {
		l.unread(root, err)
		return
	}
	i, ok := slices.BinarySearchFunc(root.entries, l.o.Only, func(e entry, name string) int { return cmp.Compare(e.name, name) })
	switch {
	case !ok:
	case l.o.Format == apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED:
		e := root.entries[i]
		l.add(&candidate{look: l, path: e.name, name: e.name, dir: e.dir, parent: root, layout: declared})
	case l.isDescribed(l.o.Only):
		l.add(l.newDescribed(root, l.o.Only, root.entries[i]))
	case l.followsPattern():
		if root.entries[i].dir {
			l.walkDescribed(&dir{look: l, path: l.o.Only, name: l.o.Only, parent: root}, 0)
		}
	case root.entries[i].dir:
		l.walk(&dir{look: l, path: l.o.Only, name: l.o.Only, parent: root}, 1)
	default:
		root.entries = root.entries[i : i+1]
		l.singles(root)
	}
}

// walk looks at a directory: it is a checkpoint, or there may be some in it.
func (l *look) walk(d *dir, level int) {
	holds := l.holds(d.path)
	if !holds && l.again(&candidate{path: d.path, name: d.name, dir: true, parent: d.parent}) {
		return
	}
	if err := d.list(); err != nil {
		l.unread(d, err)
		return
	}
	if y := layoutOf(d); y != nil && !holds {
		l.add(&candidate{look: l, path: d.path, name: d.name, dir: true, parent: d.parent, layout: y})
		return
	}
	if l.o.IsShallow && level > 0 {
		return
	}
	l.singles(d)
	if level == maxLevels {
		return
	}
	below := slices.DeleteFunc(slices.Clone(d.entries), func(e entry) bool { return !e.dir || l.skips(d, e) })
	l.visitNewestFirst(d, below, guessStep, func(e entry) {
		l.walk(&dir{look: l, path: path.Join(d.path, e.name), name: e.name, parent: d}, level+1)
	})
}

// skips tells whether a directory has none of the job's checkpoints: hidden ones, caches of downloaded models, links to what is found by its own
// name, and where replicas of torchtitan keep how far each has read the data, by steps like the checkpoints beside them.
func (l *look) skips(d *dir, e entry) bool {
	for _, prefix := range []string{".", "models--", "ft-replica"} {
		if strings.HasPrefix(e.name, prefix) {
			return true
		}
	}
	if l.o.IsShallow && !slices.Contains(l.o.Spared, path.Join(l.o.Root, e.name)) {
		if info, err := fs.Stat(l.fsys, e.name); err != nil || info.ModTime().Before(l.o.Since) {
			return true
		}
	}
	return e.link && l.alias(d, e) || slices.Contains(l.o.Declared, path.Join(l.o.Root, d.path, e.name))
}

// holds tells whether a directory is a declared one, or above one.
func (l *look) holds(name string) bool {
	return len(l.o.Declared) > 0 && checkpoint.Holds(path.Join(l.o.Root, name), l.o.Declared)
}

// alias tells whether a link leads to something below the root.
func (l *look) alias(d *dir, e entry) bool {
	target, err := fs.ReadLink(l.fsys, path.Join(d.path, e.name))
	if err != nil {
		return false
	}
	if path.IsAbs(target) {
		return target == l.o.Root || strings.HasPrefix(target, strings.TrimSuffix(l.o.Root, "/")+"/")
	}
	return fs.ValidPath(path.Join(d.path, target))
}

// leadsOut reports whether a link in a checkpoint is absolute, or leads out of the directory that holds the checkpoint. The check before a
// resume is confined to that directory, so a scan from further up must not count on such a link either.
func (c *candidate) leadsOut(name string) bool {
	target, err := fs.ReadLink(c.look.fsys, path.Join(c.path, name))
	if err != nil {
		return false
	}
	fromParent := path.Join(path.Base(c.path), path.Dir(name), target)
	return path.IsAbs(target) || !fs.ValidPath(fromParent)
}

// add judges a candidate and keeps it.
func (l *look) add(c *candidate) {
	if len(l.found) >= maxFound {
		return
	}
	f := c.judge()
	clear(l.listings)
	l.remember(c, f)
	l.count(f, len(c.files))
	l.keep(f)
}

// keep returns what was found to the caller, unless it is none of the job's.
func (l *look) keep(f checkpoint.Found) {
	if l.isMistakenCounter(f) {
		return
	}
	isTooOld := f.Last.Before(l.o.Since) && !f.Unread && !slices.Contains(l.o.Spared, path.Join(l.o.Root, f.Path))
	if l.expected(f.Format) && len(l.found) < maxFound && !isTooOld {
		l.found = append(l.found, f)
	}
}

// unread reports a directory that can't be read, unless it is gone by now. That there is more than is listed is said once.
func (l *look) unread(d *dir, err error) {
	tooMany := errors.Is(err, errTooMany)
	if errors.Is(err, fs.ErrNotExist) && d.path != "." || tooMany && l.full || len(l.found) >= maxFound {
		return
	}
	l.full = l.full || tooMany
	l.yield.doubtful++
	l.found = append(l.found, checkpoint.Found{Path: d.path, Verdict: unknown, Unread: true, Reason: reasonOf(err)})
}

// reasonOf says what went wrong without the path, which is said already.
func reasonOf(err error) string {
	if p, ok := errors.AsType[*fs.PathError](err); ok {
		err = p.Err
	}
	return "it can't be read: " + err.Error()
}

// expected tells whether a layout is what the user said. Those that are built on PyTorch's distributed checkpoint pass for each other: people
// name the framework, or the format in which it saves.
func (l *look) expected(f apiv1.CheckpointFormat) bool {
	return l.o.Format == 0 || f == 0 || f == l.o.Format || slices.Contains(distributed, f) && slices.Contains(distributed, l.o.Format)
}

var distributed = []apiv1.CheckpointFormat{torchDCP, torchtitan, megatron, nemo, lightning}
