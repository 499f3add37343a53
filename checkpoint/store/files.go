package store

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// rootFS is a directory out of which no link leads. Unlike that of os.Root it costs one question for each file: that one stats
// every entry while it lists, one after the other, and opens every directory on the way to a stat. Its methods note that the file system answers.
type rootFS struct {
	fs.ReadLinkFS
	root *os.Root
	// top is the same directory; nil if it cannot be opened.
	top *os.File
	// onNFS makes Stat ask the server, as Open always does.
	onNFS bool
	// infos has what Stat has found of everything but links, by absolute path.
	infos sync.Map
}

func newRootFS(root *os.Root) *rootFS {
	top, _ := root.Open(".") // It is closed when it is collected, and Open reports the error.
	return &rootFS{ReadLinkFS: root.FS().(fs.ReadLinkFS), root: root, top: top, onNFS: isNFS(root.Name())}
}

func (r *rootFS) Open(name string) (fs.File, error) {
	defer hasAdvanced.Store(true)
	opened, err := r.openBeneath(name)
	if err != nil {
		return nil, err
	}
	return &openFile{File: opened, path: filepath.Join(r.root.Name(), name)}, nil
}

// openBeneath lets Linux 5.6 and later confine the name, which spares opening every directory on the way.
func (r *rootFS) openBeneath(name string) (*os.File, error) {
	if r.top != nil {
		how := unix.OpenHow{Flags: unix.O_RDONLY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_MAGICLINKS}
		if fd, err := unix.Openat2(int(r.top.Fd()), name, &how); err == nil {
			return os.NewFile(uintptr(fd), filepath.Join(r.root.Name(), name)), nil
		}
	}
	return r.root.Open(name)
}

// Stat confines only a name that is itself a link. The directories above it were confined when they were listed.
func (r *rootFS) Stat(name string) (fs.FileInfo, error) {
	defer hasAdvanced.Store(true)
	path := filepath.Join(r.root.Name(), name)
	if r.onNFS {
		revalidate(path)
	}
	info, err := os.Lstat(path)
	if !fs.ValidPath(name) || err == nil && info.Mode()&fs.ModeSymlink != 0 {
		return fs.Stat(r.ReadLinkFS, name)
	}
	if err == nil {
		r.infos.Store(path, info)
	}
	return info, err
}

// isOtherUsers spares a question if Stat has asked it.
func (r *rootFS) isOtherUsers(path string) bool {
	if info, isKnown := r.infos.Load(path); isKnown {
		return isOthers(info.(fs.FileInfo))
	}
	return isOtherUsers(path)
}

type openFile struct {
	*os.File
	path string
	// listing is the same directory without its root; nil until it is listed.
	listing *os.File
}

func (f *openFile) Read(p []byte) (int, error) {
	defer hasAdvanced.Store(true)
	return f.File.Read(p)
}

func (f *openFile) ReadAt(p []byte, offset int64) (int, error) {
	defer hasAdvanced.Store(true)
	return f.File.ReadAt(p, offset)
}

func (f *openFile) ReadDir(n int) ([]fs.DirEntry, error) {
	defer hasAdvanced.Store(true)
	if f.listing == nil {
		fd, err := syscall.Dup(int(f.Fd()))
		if err != nil {
			return nil, &fs.PathError{Op: "list", Path: f.path, Err: err}
		}
		f.listing = os.NewFile(uintptr(fd), f.path)
	}
	return f.listing.ReadDir(n)
}

func (f *openFile) Close() error {
	if f.listing == nil {
		return f.File.Close()
	}
	return errors.Join(f.listing.Close(), f.File.Close())
}

// removeAll is that of os.Root, but removes the entries of a directory several at a time.
func removeAll(root *os.Root, name string) error {
	if info, err := root.Lstat(name); err == nil && info.IsDir() {
		if dir, err := root.OpenRoot(name); err == nil {
			defer dir.Close()
			entries, _ := fs.ReadDir(newRootFS(dir), ".")
			several(len(entries), func(i int) { _ = dir.RemoveAll(entries[i].Name()) })
		}
	}
	return root.RemoveAll(name) // This reports whatever has gone wrong.
}
