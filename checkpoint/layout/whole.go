package layout

import (
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"path"
	"sync/atomic"

	"github.com/muster-hpc/muster/checkpoint/content"
)

// readerAt reads a file within the bounds of a look.
type readerAt struct {
	look *look
	fs.File
}

var errTooMuch = errors.New("it has more data to check than one scan reads")

// ReadAt is that of the file, or of one that can only be read in order and from where it is told.
func (r readerAt) ReadAt(p []byte, offset int64) (n int, err error) {
	if r.look.read.Load() >= maxRead {
		return 0, errTooMuch
	}
	if at, ok := r.File.(io.ReaderAt); ok {
		n, err = at.ReadAt(p, offset)
	} else if s, ok := r.File.(io.Seeker); !ok {
		return 0, errors.ErrUnsupported
	} else if _, err = s.Seek(offset, io.SeekStart); err == nil {
		if n, err = io.ReadFull(r.File, p); errors.Is(err, io.ErrUnexpectedEOF) {
			err = io.EOF
		}
	}
	r.look.read.Add(int64(n))
	return n, err
}

// inFile opens a file for a check, and turns what the check says into a doubt.
func (c *candidate) inFile(f file, check func(readerAt) error) *doubt {
	opened, err := c.look.open(c.on(f.path))
	if err != nil {
		return unreadable(f.path, err)
	}
	defer opened.Close()
	err = check(readerAt{c.look, opened})
	var why content.Torn
	switch {
	case err == nil:
		return nil
	case errors.As(err, &why):
		return torn("%s is torn: %v", f.path, why)
	case errors.Is(err, content.ErrUnknown):
		return unsure("%s has a format that cannot be checked for truncation", f.path)
	}
	return unreadable(f.path, err)
}

// whole checks one file by what its kind tells about its end.
func (c *candidate) whole(f file) *doubt {
	archive := func(r readerAt) error {
		_, err := content.OpenArchive(r, f.size)
		return err
	}
	name := f.path
	if !c.dir {
		name = backupSuffix.ReplaceAllString(name, "")
	}
	switch path.Ext(name) {
	case ".safetensors":
		return c.inFile(f, func(r readerAt) error { return content.CheckSafetensors(r, f.size) })
	case ".pt", ".pth", ".bin", ".ckpt", ".pkl", ".tar":
		return c.inFile(f, archive)
	case ".distcp":
		// An extension may compress or encrypt shards, which leaves nothing to tell their end by.
		if d := c.inFile(f, archive); d != nil && (d.verdict == partial || d.unread) {
			return d
		}
	}
	return nil
}

// reopened is how many files of a kind are opened if the sizes of all are known to be right: because sizes and times are those with which they were
// found whole, or because a mark says so.
const reopened = 64

// allWhole checks files and returns the worst doubt: a torn one before an unknown one.
func (c *candidate) allWhole(files []file) *doubt {
	return c.checkFiles(files, c.stride(files), c.whole)
}

// someWhole does that for files whose sizes are known to be right.
func (c *candidate) someWhole(files []file) *doubt {
	return c.checkFiles(files, max(1, len(files)/reopened), c.whole)
}

// checkNotTorn checks files that the framework did not write. They may be of any kind, so that only a torn or unreadable one
// counts.
func (c *candidate) checkNotTorn(files []file) *doubt {
	return c.checkFiles(files, c.stride(files), func(f file) *doubt {
		if d := c.whole(f); d != nil && (d.verdict == partial || d.unread) {
			return d
		}
		return nil
	})
}

// checkJSON checks that files hold valid JSON.
func (c *candidate) checkJSON(files []file) *doubt {
	return c.checkFiles(files, c.stride(files), func(f file) *doubt {
		if f.size > maxMarker {
			return nil
		}
		return c.parseFile(f, new(json.RawMessage))
	})
}

// stride says that one in so many files is opened: all, unless they were found whole with the same sizes and times.
func (c *candidate) stride(files []file) int {
	if c.isEntered() {
		return max(1, len(files)/reopened)
	}
	return 1
}

// checkFiles checks one in so many files, several at a time, and returns the worst doubt.
func (c *candidate) checkFiles(files []file, in int, check func(file) *doubt) (worst *doubt) {
	doubts := make([]*doubt, (len(files)+in-1)/in)
	var tornAt atomic.Int64 // The files before it are still checked, so that the same one is always named.
	tornAt.Store(int64(len(doubts)))
	c.look.each(len(doubts), func(i int) {
		if int64(i) > tornAt.Load() {
			return
		}
		if doubts[i] = check(files[i*in]); doubts[i] != nil && doubts[i].verdict == partial {
			tornAt.Store(int64(i))
		}
	})
	for _, d := range doubts {
		if d != nil && d.verdict == partial {
			return d
		}
		worst = cmp.Or(worst, d)
	}
	return worst
}

// structure returns the beginning and the end of what torch.save pickled, at most n bytes each; nil if the file has none.
func (c *candidate) structure(f file, n int64) (head, end []byte) {
	_ = c.inFile(f, func(r readerAt) error { // whether it is whole is asked elsewhere
		a, err := content.OpenArchive(r, f.size)
		if err == nil {
			head, end = a.Structure(n)
		}
		return err
	})
	return head, end
}

// lacks reports whether f is an archive of torch.save whose structure certainly has none of the words.
func (c *candidate) lacks(f file, words ...string) (lacks bool) {
	_ = c.inFile(f, func(r readerAt) error { // whether it is whole is asked elsewhere
		a, err := content.OpenArchive(r, f.size)
		lacks = err == nil && a.Lacks(words...)
		return err
	})
	return lacks
}

// indexed checks that every file that an index names is there.
func (c *candidate) indexed(index string) *doubt {
	var i struct {
		Files map[string]string `json:"weight_map"`
	}
	if d := c.parse(index, &i); d != nil {
		return d
	}
	if len(i.Files) == 0 {
		return torn("%s names no files", index)
	}
	missing := ""
	for _, name := range i.Files {
		if name = path.Join(path.Dir(index), name); c.find(name) == nil && (missing == "" || name < missing) {
			missing = name
		}
	}
	if missing != "" {
		return torn("%s is missing, which %s names", missing, path.Base(index))
	}
	return nil
}
