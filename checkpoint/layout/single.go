package layout

import (
	"path"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/content"
	"github.com/muster-hpc/muster/checkpoint/internal/tensors"
	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// Checkpoints that are one file.
var (
	lightningFile = &layout{format: lightning, judge: (*candidate).file}
	nemoFile      = &layout{format: nemo, judge: (*candidate).file}
	torchFile     = &layout{format: torchSave, judge: (*candidate).file}
	tensorsFile   = &layout{format: safetensors, judge: (*candidate).file}
)

var (
	// singleFile are the endings of files that may be a checkpoint.
	singleFile = lazyregexp.New(`\.(ckpt|pt|pth|pt\.tar|pth\.tar|safetensors)$`)
	// stateName are words by which people call a file from which training goes on.
	stateName = lazyregexp.New(`(?i)(^|[^a-z])(ckpt|checkpoint|snapshot|last|latest|state|resume|step|iter|epoch)`)
	// spareName is what people call a second copy of the training state, such as model_best.pth.tar.
	spareName = lazyregexp.New(`(?i)^[\w.=-]*(best|backup|prev)[\w.=-]*\.pth?(\.tar)?$`)
	// backupSuffix is what a program appends to the name of a save before it writes the next one.
	backupSuffix = lazyregexp.New(`(\.(bak|backup|old|prev|previous)|~)$`)
)

// singles finds checkpoints that are one file each. Not every file is one: a model without a step is where training begins, or its result.
func (l *look) singles(d *dir) {
	counters, layouts := d.plainCounters(), map[string]*layout{}
	var files []entry
	for _, e := range d.entries {
		if e.dir || !singleFile.MatchString(e.name) || strings.HasPrefix(e.name, ".") || e.link && l.alias(d, e) || d.fetched(e.name+".metadata") {
			continue
		}
		y := l.singleLayout(e.name)
		if y == nil && mayCountSteps(e.name, counters) {
			y = torchFile
		}
		if y != nil {
			files, layouts[e.name] = append(files, e), y
		}
	}
	l.visitNewestFirst(d, files, guessStep, func(e entry) {
		if c := (&candidate{look: l, path: path.Join(d.path, e.name), name: e.name, parent: d, layout: layouts[e.name]}); !l.again(c) {
			l.add(c)
		}
	})
}

func (l *look) singleLayout(name string) *layout {
	switch path.Ext(name) {
	case ".ckpt":
		if l.o.Format == nemo || strings.Contains(name, "consumed_samples=") {
			return nemoFile
		}
		return lightningFile
	case ".safetensors":
		if savedName.MatchString(name) || l.o.Format == safetensors {
			return tensorsFile
		}
	default:
		if stateName.MatchString(name) || l.o.Format == torchSave || l.o.Only != "" {
			return torchFile
		}
	}
	return nil
}

// describeSpare returns a note that names a complete training state beside a torn file, or nothing.
//
// Such a spare is not listed as a checkpoint, because the program does not load it under that name. A job that was
// restarted for its sake would start from the beginning, and overwrite it.
func (c *candidate) describeSpare() string {
	for _, e := range c.parent.entries {
		if e.dir || !spareName.MatchString(e.name) || c.look.singleLayout(e.name) != nil {
			continue
		}
		if c.hasCompleteNeighbor(e.name) {
			return checkpoint.SpareNote + e.name
		}
	}
	return ""
}

// hasBackup reports whether the program has kept the save before a torn file, on which it probably falls back.
func (c *candidate) hasBackup() bool {
	return slices.ContainsFunc(c.parent.entries, func(e entry) bool {
		isNamedAfter := e.name != c.name && backupSuffix.ReplaceAllString(e.name, "") == c.name
		return !e.dir && isNamedAfter && c.hasCompleteNeighbor(e.name)
	})
}

// hasCompleteNeighbor reports whether a file beside the candidate is a complete training state.
func (c *candidate) hasCompleteNeighbor(name string) bool {
	other := &candidate{look: c.look, path: path.Join(c.parent.path, name), name: name, parent: c.parent, layout: torchFile}
	return other.doubt(other.list()) == nil
}

// file judges a checkpoint that is one file. Its step is its key global_step, or in the name, or under another key.
func (c *candidate) file() *doubt {
	f := c.files[0]
	if d := c.whole(f); d != nil {
		return d
	}
	if c.layout.format != safetensors {
		head, _ := c.structure(f, 64<<10)
		c.step, c.stepKnown = content.NumberAfter(head, "global_step")
		c.readOtherStep(f)
	}
	// All optimizers of PyTorch have groups of parameters.
	if (c.layout.format == torchSave || c.layout.format == lightning) && c.lacks(f, "param_groups", "optimizer_state") {
		return unsure("it has no optimizer state, so it may be an initial model; if training resumes from it, confirm it from the training code " +
			"with muster checkpoint commit")
	}
	return c.checkRankName()
}

// readOtherStep reads the step of a file whose name has none. A name goes first, because it is what the files of one step have in common.
func (c *candidate) readOtherStep(f file) {
	if _, isNamed := stepInName(c.name); isNamed || c.stepKnown {
		return
	}
	_ = c.inFile(f, func(r readerAt) error { // whether it is whole is asked elsewhere
		c.step, c.stepKnown = tensors.Step(tensors.File{Size: f.size, Data: r})
		return nil
	})
}
