package layout

import (
	"cmp"
	"io/fs"
	"path"
	"time"
)

// This file judges data that is dated after the mark which is written last. Either a save over the checkpoint has not ended,
// or the clock of the node that wrote the data is ahead. Times alone do not tell which.

// older returns a doubt if the mark is missing, or is known to be left from an earlier save. A mere suspicion goes into
// c.suspicion, so that sizes and pointers are still checked.
func (c *candidate) older(mark string, files []file) *doubt {
	m := c.find(mark)
	if m == nil {
		return torn("%s is missing: the save did not finish", mark)
	}
	for _, f := range files {
		if f.changed.Sub(m.changed) <= lateAfter {
			continue
		}
		if !m.changed.After(c.findEarlierSave()) {
			return torn("%s is newer than %s: a save over this checkpoint did not finish (if you copied it, touch %s)",
				f.path, mark, path.Base(mark))
		}
		if previous, next := c.neighbors(); !c.isLateIn(previous, f.path, mark) && !c.isLateIn(next, f.path, mark) {
			const causes = "a clock is ahead, or a save over this checkpoint did not finish"
			c.suspicion = cmp.Or(c.suspicion, c.unconfirmed("%s is newer than %s: "+causes, f.path, mark))
		}
		break
	}
	return nil
}

// isLateIn reports whether a neighbor's file is dated after its mark too. That shows a clock.
func (c *candidate) isLateIn(neighbor, name, mark string) bool {
	const resolution = 2 * time.Second
	if neighbor == "" {
		return false
	}
	data, dataErr := fs.Stat(c.look.fsys, path.Join(c.parent.path, neighbor, name))
	marked, markErr := fs.Stat(c.look.fsys, path.Join(c.parent.path, neighbor, mark))
	return dataErr == nil && markErr == nil && data.ModTime().Sub(marked.ModTime()) > resolution
}

// findEarlierSave returns when the complete save was written that was at the candidate's path before its files changed; zero
// if none is known.
func (c *candidate) findEarlierSave() time.Time {
	r, isSame := c.recorded()
	if memory := c.look.o.Memory; r.Saved.IsZero() && memory != nil && memory.Checkpoints[c.path] != nil {
		if before := memory.Checkpoints[c.path].Found; before.Verdict == complete {
			r.Saved, isSame = before.Last, before.Manifest == c.manifest
		}
	}
	if isSame {
		return time.Time{}
	}
	return r.Saved
}
