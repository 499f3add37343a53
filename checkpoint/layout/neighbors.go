package layout

import (
	"fmt"
	"io/fs"
	"path"
	"slices"

	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// Some checkpoints do not record which files belong to them. The checkpoints that the same run saved before and after are
// then the only evidence. It is weak, because a run may be resumed with other settings, so it never makes a verdict partial.

// unconfirmed is the doubt about a checkpoint whose own files are in order, and whose neighbors do not confirm that it has
// all of them. There is none about a checkpoint that was entered as complete: its neighbors may have been removed since.
func (c *candidate) unconfirmed(format string, args ...any) *doubt {
	if c.isEntered() {
		return nil
	}
	const remedy = "; if it is complete, confirm it from the training code with muster checkpoint commit"
	return &doubt{verdict: unknown, reason: fmt.Sprintf(format, args...) + remedy, unconfirmed: true}
}

var numberInName = lazyregexp.New(`\d+(\.\d+)?`)

// neighbors returns the names of the directories beside the candidate that are named like it and have the next lower and the
// next higher step. A name is empty if there is no such directory.
func (c *candidate) neighbors() (previous, next string) {
	own, ok := stepInName(c.name)
	if !ok || c.parent == nil {
		return "", ""
	}
	pattern := numberInName.ReplaceAllString(c.name, "0")
	var previousStep, nextStep uint64
	for _, e := range c.parent.steps() {
		switch {
		case e.pattern != pattern:
		case e.step < own && (previous == "" || e.step > previousStep):
			previous, previousStep = e.name, e.step
		case e.step > own && (next == "" || e.step < nextStep):
			next, nextStep = e.name, e.step
		}
	}
	return previous, next
}

// stepDir is a directory with a step in its name.
type stepDir struct {
	name, pattern string
	step          uint64
}

// steps returns the subdirectories that have a step in their name. They are parsed once for all candidates.
func (d *dir) steps() []stepDir {
	if d.stepDirs == nil {
		for _, e := range d.entries {
			if step, ok := stepInName(e.name); ok && e.dir && !e.link {
				d.stepDirs = append(d.stepDirs, stepDir{e.name, numberInName.ReplaceAllString(e.name, "0"), step})
			}
		}
	}
	return d.stepDirs
}

// listNeighbor returns the names below a prefix of a neighbor, or nil if there is none or it cannot be read.
func (c *candidate) listNeighbor(neighbor, prefix string) (names []string) {
	if neighbor == "" {
		return nil
	}
	entries, _ := c.look.readDir(path.Join(c.parent.path, neighbor, prefix))
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// checkAgainstPrevious doubts a checkpoint whose matching files below a prefix are only some of the previous checkpoint's. If it
// has others instead, it was saved in another way, and the two cannot be compared.
func (c *candidate) checkAgainstPrevious(prefix string, needed *lazyregexp.Regexp) *doubt {
	previous, _ := c.neighbors()
	missing, shared := "", 0
	for _, name := range c.listNeighbor(previous, prefix) {
		switch {
		case !needed.MatchString(name):
		case c.find(prefix+name) != nil:
			shared++
		case missing == "":
			missing = prefix + name
		}
	}
	if missing == "" || shared < len(c.matching(prefix, needed)) {
		return nil
	}
	return c.unconfirmed("%s is missing, which %s has", missing, previous)
}

// checkNotRemoved judges the absence of a file that the checkpoint's contents make likely, but not certain. A neighbor
// decides. Without one, the file counts as lost if the directory changed after its last file was written.
func (c *candidate) checkNotRemoved(prefix, name string) *doubt {
	previous, next := c.neighbors()
	for _, neighbor := range []string{previous, next} {
		names := c.listNeighbor(neighbor, prefix)
		if slices.Contains(names, name) {
			return c.unconfirmed("%s%s is missing, which %s has", prefix, name, neighbor)
		}
		if len(names) > 0 {
			return nil
		}
	}
	info, err := fs.Stat(c.look.fsys, path.Join(c.path, prefix))
	if err == nil && info.ModTime().After(c.lastWrite) {
		return c.unconfirmed("%s%s is missing, and the directory changed after the save", prefix, name)
	}
	return nil
}
