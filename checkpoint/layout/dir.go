package layout

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// errTooMany ends a look at more files than there should be.
var errTooMany = fmt.Errorf("there are more than %d files; declare a directory that has only checkpoints", maxFiles)

// dir is a directory that is looked at.
type dir struct {
	look       *look
	parent     *dir // nil at the root
	path, name string
	entries    []entry           // by name
	pointers   map[string]string // contents of small files that were read
	stepDirs   []stepDir         // cache of steps()
	ranked     *rankNames        // cache of rankNames()
}

// entry is what lies in a directory. Links are what they lead to.
type entry struct {
	name      string
	dir, link bool
}

func (d *dir) list() error {
	entries, err := d.look.readDir(d.path)
	if err != nil {
		return err
	}
	d.look.listings[d.path] = entries
	for _, e := range entries {
		out := entry{name: e.Name(), dir: e.IsDir(), link: e.Type()&fs.ModeSymlink != 0}
		if out.link {
			info, err := fs.Stat(d.look.fsys, path.Join(d.path, out.name))
			if err != nil {
				continue // it leads nowhere, or where the user must not look
			}
			out.dir = info.IsDir()
			if !out.dir && !info.Mode().IsRegular() {
				continue
			}
		} else if !out.dir && !e.Type().IsRegular() {
			continue // opening a named pipe would wait for ever
		}
		d.entries = append(d.entries, out)
	}
	return nil
}

// readDir lists a directory by name, within the bound of the look: of one that has more than that nothing is returned. It is safe
// for concurrent use.
func (l *look) readDir(name string) ([]fs.DirEntry, error) {
	if known, isListed := l.listings[name]; isListed {
		return known, nil
	}
	if l.listed.Add(1) > maxFiles {
		return nil, errTooMany
	}
	f, err := l.fsys.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	d, ok := f.(fs.ReadDirFile)
	if !ok {
		return nil, &fs.PathError{Op: "list", Path: name, Err: errors.New("it is not a directory")}
	}
	var entries []fs.DirEntry
	for {
		some, err := d.ReadDir(listedAtOnce)
		entries = append(entries, some...)
		switch {
		case l.listed.Add(int64(len(some))) > maxFiles:
			return nil, errTooMany
		case errors.Is(err, io.EOF):
			slices.SortFunc(entries, func(a, b fs.DirEntry) int { return cmp.Compare(a.Name(), b.Name()) })
			return entries, nil
		case err != nil:
			return nil, err
		}
	}
}

// listedAtOnce is how many entries of a directory are asked for at a time: one of millions must not fill the memory.
const listedAtOnce = 4096

// has tells whether the directory has an entry of this name.
func (d *dir) has(name string) bool {
	_, ok := slices.BinarySearchFunc(d.entries, name, func(e entry, name string) int { return cmp.Compare(e.name, name) })
	return ok
}

// any tells whether the directory has an entry whose name matches.
func (d *dir) any(re *lazyregexp.Regexp) bool {
	return slices.ContainsFunc(d.entries, func(e entry) bool { return re.MatchString(e.name) })
}

// child returns a directory below, listed; nil if there is none.
func (d *dir) child(name string) *dir {
	if !slices.ContainsFunc(d.entries, func(e entry) bool { return e.name == name && e.dir }) {
		return nil
	}
	c := &dir{look: d.look, parent: d, path: path.Join(d.path, name), name: name}
	if c.list() != nil {
		return nil
	}
	return c
}

// maxPointer is more than the name of any checkpoint.
const maxPointer = 4096

// pointer returns the contents of a small file that names the newest checkpoint, without white space around them. ok is false if there is
// no such file; one that can't be read counts as empty.
func (d *dir) pointer(name string) (text string, ok bool) {
	if d == nil || !d.has(name) {
		return "", false
	}
	text, ok = d.pointers[name]
	if !ok {
		data, _ := d.look.head(path.Join(d.path, name), maxPointer)
		text = strings.TrimSpace(string(data))
		if d.pointers == nil {
			d.pointers = map[string]string{}
		}
		d.pointers[name] = text
	}
	return text, true
}

// downloaded tells whether the directory was fetched from a model hub: such a model is where training begins, not where it stopped.
func (d *dir) downloaded() bool { return d.has(".gitattributes") || d.fetched(".") }

// fetched tells whether the hub's client wrote down that it fetched a directory, or a file if the name ends in ".metadata", by its path below this one.
// Training may save beside what was fetched, so that only that is passed over.
func (d *dir) fetched(name string) bool {
	for ; d != nil; d = d.parent {
		if d.has(".cache") {
			if _, err := fs.Stat(d.look.fsys, path.Join(d.path, ".cache/huggingface/download", name)); err == nil {
				return true
			}
		}
		name = path.Join(d.name, name)
	}
	return false
}

// open opens a file within the bounds of the look.
func (l *look) open(name string) (fs.File, error) {
	if l.opened.Add(1) > maxOpened || l.read.Load() >= maxRead {
		return nil, errTooMuch
	}
	return l.fsys.Open(name)
}

// head reads the first n bytes of a file, or all if it has fewer.
func (l *look) head(name string, n int64) ([]byte, error) {
	f, err := l.open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, n))
	l.read.Add(int64(len(data)))
	return data, err
}
