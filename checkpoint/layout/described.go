package layout

import (
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file finds and judges saves by the job's own description. It guesses nothing from names.

const describedFormat = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DESCRIBED

// described has all files of a save, as declared has. A scan and a commit therefore give the same manifest.
var described = &layout{format: describedFormat, judge: (*candidate).judgeDescribed}

// selfEnding are the files whose format is public, and shows whether they are cut off.
var selfEnding = lazyregexp.New(`\.(pt|pth|safetensors)$`)

// followsPattern reports whether the description applies. An entry that was recorded with another format keeps that format.
func (l *look) followsPattern() bool {
	return l.pattern != nil && (l.o.Format == 0 || l.o.Format == describedFormat)
}

// isDescribed reports whether an entry of the root is to be judged as a described save.
func (l *look) isDescribed(name string) bool {
	_, isSave := l.pattern.Step(path.Join(l.o.Root, name))
	return l.o.Format == describedFormat || l.followsPattern() && isSave
}

// walkDescribed finds the saves below a directory, whose entries are at a level of the pattern.
func (l *look) walkDescribed(d *dir, level int) {
	if err := d.list(); err != nil {
		l.unread(d, err)
		return
	}
	fitting := slices.DeleteFunc(slices.Clone(d.entries), func(e entry) bool {
		return !l.pattern.Fits(level, e.name) || e.link && l.alias(d, e)
	})
	l.visitNewestFirst(d, fitting, l.pattern.StepInName, func(e entry) {
		at := path.Join(d.path, e.name)
		if level < l.pattern.Depth()-1 {
			if e.dir {
				l.walkDescribed(&dir{look: l, path: at, name: e.name, parent: d}, level+1)
			}
			return
		}
		_, isSave := l.pattern.Step(path.Join(l.o.Root, at))
		if c := l.newDescribed(d, at, e); isSave && !l.holds(at) && !l.again(c) {
			l.add(c)
		}
	})
}

func (l *look) newDescribed(parent *dir, at string, e entry) *candidate {
	c := &candidate{look: l, path: at, name: e.name, dir: e.dir, parent: parent, layout: described}
	save := path.Join(l.o.Root, at)
	c.step, c.stepKnown = l.pattern.Step(save)
	if marker := l.pattern.Marker(save, e.dir); marker != "" {
		var isInside bool
		if c.marker.Path, isInside = strings.CutPrefix(marker, save+"/"); !isInside {
			c.marker.Path = "../" + strings.TrimPrefix(marker, strings.TrimSuffix(path.Dir(save), "/")+"/")
		}
	}
	return c
}

// judgeDescribed believes the marker, unless the save was written to after it.
func (c *candidate) judgeDescribed() *doubt {
	if c.marker.Path == "" {
		return c.checkNotTorn(c.matching("", selfEnding))
	}
	name := path.Base(c.marker.Path)
	info, err := fs.Stat(c.look.fsys, path.Join(c.path, c.marker.Path))
	if errors.Is(err, fs.ErrNotExist) {
		return torn("its marker %s is missing: the save did not finish", name)
	}
	if err != nil {
		return unreadable(name, err)
	}
	c.marker.Size, c.marker.Changed = info.Size(), info.ModTime().UnixNano()
	latest := slices.MaxFunc(c.files, func(a, b file) int { return a.changed.Compare(b.changed) })
	// The late file may be a result that somebody has added, so the save is neither resumed from nor moved.
	if latest.changed.Sub(info.ModTime()) > lateAfter {
		return unsure("%s is newer than the marker, so a save over this one may not have finished; if it is complete, touch %s",
			latest.path, name)
	}
	c.isFinished = !latest.changed.After(info.ModTime())
	return nil
}
