package layout

import (
	"io/fs"
	"maps"
	"path"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
)

// Memory is what a look remembers for the next one at the same directory, so that checkpoints that did not change cost a few questions to the
// file system instead of one for every file. It can be stored as JSON.
type Memory struct {
	Checkpoints map[string]*Remembered `json:"checkpoints"` // by path
}

// Remembered is a checkpoint that was judged, and by what a change of it shows.
type Remembered struct {
	Found  checkpoint.Found `json:"found"`
	Beside string           `json:"beside"` // what the files beside it said that name the newest checkpoint
	Seen   []Stamp          `json:"seen"`
	Files  int              `json:"files"` // how many it has
}

// Stamp is a file or directory as it was.
type Stamp struct {
	Path    string `json:"p"` // below the checkpoint's own path, which stands for itself if this is empty
	Size    int64  `json:"s,omitempty"`
	Changed int64  `json:"c"` // nanoseconds
}

// sampled is how many files of a checkpoint are compared, and how many of its directories: whoever writes over it begins with all of them at about the
// same time. A resume compares every file.
const sampled = 16

func newMemory() *Memory { return &Memory{Checkpoints: map[string]*Remembered{}} }

// again keeps the verdict of an earlier look if nothing has changed since, and tells whether it did.
func (l *look) again(c *candidate) bool {
	if l.o.Memory == nil {
		return false
	}
	r := l.o.Memory.Checkpoints[c.path]
	if r == nil || len(r.Seen) == 0 || r.Found.Verdict != complete && r.Beside != c.beside() || c.markedBeside() != "" {
		return false
	}
	for _, s := range l.chooseStamps(c.path, r.Seen) {
		l.stamps++
		info, err := fs.Stat(l.fsys, path.Join(c.path, s.Path))
		if err != nil || !s.matches(info) {
			return false
		}
	}
	l.next.Checkpoints[c.path] = r
	l.count(r.Found, r.Files)
	again := r.Found
	again.IsRemembered = true
	l.keep(again)
	return true
}

func (s Stamp) matches(info fs.FileInfo) bool {
	return (info.IsDir() || info.Size() == s.Size) && info.ModTime().UnixNano() == s.Changed
}

// isRemembered reports whether the entry at a path is as an earlier look has left it. The files in it may have changed.
func (l *look) isRemembered(at string, info fs.FileInfo) bool {
	if l.o.Memory == nil || l.o.Memory.Checkpoints[at] == nil {
		return false
	}
	return slices.ContainsFunc(l.o.Memory.Checkpoints[at].Seen, func(s Stamp) bool { return s.Path == "" && s.matches(info) })
}

// chooseStamps returns the stamps to compare. Of hundreds of old checkpoints, each gets its own entry and one file in it.
func (l *look) chooseStamps(at string, all []Stamp) []Stamp {
	switch {
	case l.old.info == nil || l.stamps < thoroughStamps:
		return all
	case l.old.path != at || !l.isRemembered(at, l.old.info):
		return append(all[:1:1], slices.DeleteFunc(slices.Clone(all[1:]), func(s Stamp) bool { return s.Path != "" })...)
	case l.o.Depth == Urgent || all[0].Path == "":
		return nil
	}
	return all[:1]
}

// remember keeps a verdict that can only change with the files.
func (l *look) remember(c *candidate, f checkpoint.Found) {
	if l.o.Memory == nil || f.Unread || f.Unconfirmed || l.o.Now.Sub(f.Last) < settle {
		return
	}
	r := &Remembered{Found: f, Beside: c.beside(), Files: len(c.files)}
	if c.marker.Path != "" {
		if f.Verdict != complete { // Its marker may appear outside the directories that are compared.
			return
		}
		r.Seen = append(r.Seen, c.marker)
	}
	dirs := map[string]bool{}
	if c.dir {
		dirs[""] = true
	}
	for i, e := range c.files {
		name := e.path
		if !c.dir {
			name = ""
		} else if dir := path.Dir(name); dir != "." {
			dirs[dir] = true
		}
		if i%max(1, len(c.files)/sampled) == 0 {
			r.Seen = append(r.Seen, Stamp{Path: name, Size: e.size, Changed: e.changed.UnixNano()})
		}
	}
	for i, name := range slices.Sorted(maps.Keys(dirs)) { // The checkpoint's own comes first.
		if i%max(1, len(dirs)/sampled) != 0 {
			continue
		}
		info, err := fs.Stat(l.fsys, path.Join(c.path, name))
		if err != nil || l.o.Now.Sub(info.ModTime()) < settle { // it may have changed after it was looked at
			return
		}
		r.Seen = append(r.Seen, Stamp{Path: name, Changed: info.ModTime().UnixNano()})
	}
	l.next.Checkpoints[c.path] = r
}

// beside returns what the pointers beside the candidate say.
func (c *candidate) beside() string {
	said, _ := c.parent.pointer(tracker)
	latest, _ := c.parent.pointer("latest")
	return said + "\n" + latest
}
