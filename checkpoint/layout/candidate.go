package layout

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/content"
	"github.com/muster-hpc/muster/checkpoint/internal/tensors"
	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	complete = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE
	partial  = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL
	unknown  = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_UNKNOWN
)

// doubt is why a checkpoint is not complete; nil if it is.
type doubt struct {
	verdict apiv1.CheckpointVerdict
	reason  string
	unread  bool
	// unconfirmed is set if the verdict is unknown only because of the checkpoints beside this one.
	unconfirmed bool
}

func torn(format string, args ...any) *doubt {
	return &doubt{verdict: partial, reason: fmt.Sprintf(format, args...)}
}

func unsure(format string, args ...any) *doubt {
	return &doubt{verdict: unknown, reason: fmt.Sprintf(format, args...)}
}

// unreadable says that a file could not be read. One that is gone is missing.
func unreadable(name string, err error) *doubt {
	if errors.Is(err, fs.ErrNotExist) {
		return torn("%s is missing", name)
	}
	return &doubt{verdict: unknown, reason: name + ": " + reasonOf(err), unread: true}
}

// file is a regular file of a candidate; its path is relative to the candidate.
type file struct {
	path    string
	size    int64
	changed time.Time
}

// candidate is a directory or file that may be a checkpoint.
type candidate struct {
	look       *look
	path, name string
	dir        bool
	parent     *dir // where it lies; nil for the root itself
	layout     *layout
	files      []file    // those of its layout, by path
	lastWrite  time.Time // newest modification time of any file, also of those that are not of its layout
	outside    string    // one of them that is a link out of the directory that is looked at
	step       uint64
	stepKnown  bool
	manifest   string
	// marker is that of a described save, with an empty path if it has none. isFinished is set if the marker was written last.
	marker     Stamp
	isFinished bool
	// suspicion is the doubt that counts if its layout finds no other; nil if there is none.
	suspicion *doubt
	// picks has the items of large metadata, if that was parsed.
	picks tensors.Picks
}

// judge gives the candidate a verdict.
func (c *candidate) judge() checkpoint.Found {
	f := checkpoint.Found{Path: c.path, Format: c.layout.format, Verdict: complete}
	err := c.list()
	c.manifest = c.hash()
	c.picks.Variation, _ = strconv.ParseUint(c.manifest[:16], 16, 64) // A manifest is hexadecimal.
	d := c.doubt(err)
	for i, e := range c.files {
		f.Bytes += uint64(e.size)
		if i == 0 || e.changed.Before(f.First) {
			f.First = e.changed
		}
		if e.changed.After(f.Last) {
			f.Last = e.changed
		}
	}
	if len(c.files) == 0 { // Without a time it would seem older than any job.
		if info, err := fs.Stat(c.look.fsys, c.path); err == nil {
			f.First, f.Last = info.ModTime(), info.ModTime()
		}
	}
	isTorn := d != nil && d.verdict == partial
	if c.look.o.Writing && err == nil && !c.isFinished && c.look.o.Now.Sub(f.Last) < settle {
		f.Settling, d = d == nil || d.unconfirmed, torn("it is still being written")
		if isTorn { // If the writer has just died, the files do not change again, and the ledger keeps this reason.
			d = torn("its save has not finished")
		}
	}
	if d != nil {
		f.Verdict, f.Reason, f.Unread = d.verdict, d.reason, d.unread
		f.Unconfirmed = d.unconfirmed
	}
	if isTorn && !c.dir && c.parent != nil && f.Format != describedFormat {
		f.Reason += c.describeSpare()
		f.HasBackup = c.hasBackup()
	}
	f.WeightsOnly = (d == nil || f.Settling || f.Unconfirmed) && c.weightsOnly()
	// A later sample would have to parse the metadata again.
	if (c.look.o.SamplesWeights || !c.picks.IsEmpty()) && f.Verdict != partial {
		f.Weights = c.sampleWeights(f)
	}
	f.Step = c.step
	if !c.stepKnown {
		f.Step, _ = stepInName(c.name)
	}
	f.Manifest = c.manifest
	return f
}

func (c *candidate) doubt(err error) *doubt {
	if err != nil {
		return unreadable(path.Base(c.path), err)
	}
	if temporary.MatchString(c.name) {
		return torn("it still has the temporary name of an unfinished save")
	}
	if mark := c.unfinished(); mark != "" {
		return torn("%s marks it as unfinished; remove the marker if you know that the checkpoint is complete", mark)
	}
	if c.outside != "" {
		return unsure("%s is a link that leads out of the checkpoint's parent directory or is absolute, and is not followed; "+
			"use a hard link, a copy, or a relative link inside that directory", c.outside)
	}
	if len(c.files) == 0 && c.layout == declared {
		return torn("it contains no files")
	}
	if len(c.files) == 0 {
		return torn("it contains no checkpoint files")
	}
	allEmpty := !slices.ContainsFunc(c.files, func(f file) bool { return f.size > 0 })
	for _, f := range c.files {
		if f.size == 0 && (allEmpty || !c.mayBeEmpty(f.path)) {
			return torn("%s is empty, which is typical after a power failure", f.path)
		}
	}
	d := c.layout.judge(c)
	return cmp.Or(d, c.suspicion)
}

// mayBeEmpty tells whether a successful save can leave this file empty. Where metadata expects bytes, the layout finds out.
func (c *candidate) mayBeEmpty(name string) bool {
	base := path.Base(name)
	if c.layout.format == orbax {
		// Outside the items lie markers whose name says everything, such as orbax.checkpoint.
		return name == base || base == orbaxCommitted
	}
	return c.layout == declared || c.layout.format == describedFormat || shardFile.MatchString(base)
}

// temporary are names that a save gives up when it has ended: Orbax, Hugging Face Trainer, NeMo AutoModel.
var temporary = lazyregexp.New(`\.orbax-checkpoint-tmp|^tmp-checkpoint-|\.reserving-[0-9a-f]+$`)

// unfinished returns the mark that says that a save has not ended: a file in the checkpoint, or one beside it.
func (c *candidate) unfinished() string {
	if c.dir {
		if _, err := fs.Stat(c.look.fsys, path.Join(c.path, ".incomplete")); err == nil {
			return ".incomplete"
		}
	}
	return c.markedBeside()
}

// markedBeside returns the mark if it lies beside the checkpoint.
func (c *candidate) markedBeside() string {
	if c.parent == nil {
		return ""
	}
	plain := strings.TrimSuffix(strings.TrimSuffix(c.name, ".ckpt"), "-EMA")
	marks := []string{c.name + "-unfinished", plain + "-unfinished"}
	if m := hfName.FindStringSubmatch(c.name); m != nil {
		marks = append(marks, ".incomplete-checkpoint-"+m[1])
	}
	for _, m := range marks {
		if c.parent.has(m) {
			return m
		}
	}
	return ""
}

// list finds the candidate's files.
func (c *candidate) list() error {
	if !c.dir {
		info, err := fs.Stat(c.look.fsys, c.path)
		if err == nil {
			c.files = []file{{path: c.name, size: info.Size(), changed: info.ModTime()}}
		}
		return err
	}
	var err error
	for level, dirs := 0, []string{"."}; level <= maxLevels && len(dirs) > 0 && err == nil; level++ {
		dirs, err = c.listLevel(dirs)
	}
	slices.SortFunc(c.files, func(a, b file) int { return cmp.Compare(a.path, b.path) })
	return err
}

// listLevel adds the files in some of the candidate's directories, and returns the directories in those. It asks for many at a time:
// Orbax has two directories for each host.
func (c *candidate) listLevel(dirs []string) (below []string, err error) {
	listings, listErrs := make([][]fs.DirEntry, len(dirs)), make([]error, len(dirs))
	c.look.each(len(dirs), func(i int) { listings[i], listErrs[i] = c.look.readDir(path.Join(c.path, dirs[i])) })
	if err := cmp.Or(listErrs...); err != nil {
		return nil, err
	}
	var names []string
	var entries []fs.DirEntry
	for i, listing := range listings {
		for _, e := range listing {
			if name := path.Join(dirs[i], e.Name()); e.IsDir() {
				below = append(below, name)
			} else {
				names, entries = append(names, name), append(entries, e)
			}
		}
	}
	infos, errs := make([]fs.FileInfo, len(entries)), make([]error, len(entries))
	c.look.each(len(entries), func(i int) {
		if entries[i].Type()&fs.ModeSymlink != 0 {
			infos[i], errs[i] = fs.Stat(c.look.fsys, path.Join(c.path, names[i]))
		} else {
			infos[i], errs[i] = entries[i].Info()
		}
	})
	for i, e := range entries {
		name, info, err := names[i], infos[i], errs[i]
		if err == nil && !info.IsDir() && info.ModTime().After(c.lastWrite) {
			c.lastWrite = info.ModTime()
		}
		switch {
		case e.Type()&fs.ModeSymlink != 0 && c.layout.has(name) && c.leadsOut(name):
			c.outside = name
		case errors.Is(err, fs.ErrNotExist): // gone since, or a link that leads nowhere: missed below if it is needed
		case err != nil:
			return nil, err
		case info.IsDir():
			below = append(below, name)
		case info.Mode().IsRegular() && c.layout.has(name):
			c.files = append(c.files, file{path: name, size: info.Size(), changed: info.ModTime()})
		}
	}
	return below, nil
}

// find returns the file of this path; nil if there is none.
func (c *candidate) find(name string) *file {
	i, ok := slices.BinarySearchFunc(c.files, name, func(f file, name string) int { return cmp.Compare(f.path, name) })
	if !ok {
		return nil
	}
	return &c.files[i]
}

// matching returns the files below a prefix ("" or "sub/") whose remaining path matches.
func (c *candidate) matching(prefix string, re *lazyregexp.Regexp) (files []file) {
	for _, f := range c.files {
		if rest, ok := strings.CutPrefix(f.path, prefix); ok && re.MatchString(rest) {
			files = append(files, f)
		}
	}
	return files
}

// on returns the path of a file for the file system.
func (c *candidate) on(name string) string {
	if !c.dir {
		return c.path
	}
	return path.Join(c.path, name)
}

// parse reads a JSON file; a file that ends too early or is something else is torn.
func (c *candidate) parse(name string, v any) *doubt {
	f := c.find(name)
	if f == nil {
		return torn("%s is missing", name)
	}
	if f.size > maxMarker && name == trainerState {
		return c.parseWithoutHistory(*f, v)
	}
	return c.parseFile(*f, v)
}

// parseFile is parse for a file that need not be of the candidate's layout.
func (c *candidate) parseFile(f file, v any) *doubt {
	name := f.path
	if f.size > maxMarker {
		return unsure("%s is larger than %d MiB", name, maxMarker>>20)
	}
	data, err := c.look.head(c.on(name), maxMarker)
	if err != nil {
		return unreadable(name, err)
	}
	if content.UnmarshalJSON(data, v) != nil {
		return torn("%s is torn: it is not valid JSON", name)
	}
	return nil
}

// marker are files whose contents are part of the manifest.
var marker = lazyregexp.New(`(^|/)((__\d+)?\.metadata|metadata\.json|trainer_state\.json|[^/]*\.index\.json|_CHECKPOINT_METADATA|_METADATA|manifest\.ocdbt)$`)

// maxHashed is how much of a marker goes into the manifest. Any change of a marker shows there or in its size.
const maxHashed = 1 << 20

// hash returns the manifest: the SHA-256 of the list of files, a line "PATH\tSIZE\tSECONDS" each, and of the markers, "PATH\n" and the first MiB of each.
// Changes are told to the second: not all file systems keep more, and some say something else once the file is on disk.
func (c *candidate) hash() string {
	h := sha256.New()
	for _, f := range c.files {
		fmt.Fprintf(h, "%s\t%d\t%d\n", f.path, f.size, f.changed.Unix())
	}
	const markersAtOnce = 32 // Orbax has one for each host.
	for markers := range slices.Chunk(c.matching("", marker), markersAtOnce) {
		heads := make([][]byte, len(markers))
		c.look.each(len(markers), func(i int) {
			heads[i], _ = c.look.head(c.on(markers[i].path), maxHashed) // one that can't be read is in doubt already
		})
		for i, f := range markers {
			fmt.Fprintf(h, "%s\n", f.path)
			h.Write(heads[i])
		}
	}
	return hex.EncodeToString(h.Sum(nil))
}
