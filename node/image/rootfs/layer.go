package rootfs

import (
	"archive/tar"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"

	securejoin "github.com/cyphar/filepath-securejoin"
)

const (
	// MaxEntries bounds the files of a layer or squashfs file, and so the memory of unpacking. Large training images have half a million.
	MaxEntries = 10_000_000

	// The OCI image specification defines these names.
	whiteoutPrefix = ".wh."
	opaqueWhiteout = ".wh..wh..opq"

	blockBytes = 4096
	// entryBytes estimates an inode and its directory entry.
	entryBytes = 512
	// maxFileBytes keeps sums of sizes from overflowing.
	maxFileBytes = 1 << 50
)

// DiskBytes estimates the disk space of a file of that size.
func DiskBytes(size int64) int64 {
	blocks := (min(max(size, 0), maxFileBytes) + blockBytes - 1) / blockBytes
	return blocks*blockBytes + entryBytes
}

// ApplyLayer applies an uncompressed layer to the directory dir. It calls take with the disk space of each entry before writing the
// entry, and stops at take's error.
func ApplyLayer(dir string, layer io.Reader, take func(bytes int64) error) error {
	u, err := newUnpacker(dir, take)
	if err != nil {
		return err
	}
	defer u.close()
	archive := tar.NewReader(layer)
	for range MaxEntries {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := u.applyEntry(header, archive); err != nil {
			return fmt.Errorf("%.200q: %w", header.Name, err)
		}
	}
	return fmt.Errorf("the layer has more than %d files", MaxEntries)
}

// unpacker applies one layer.
type unpacker struct {
	root *os.Root
	take func(bytes int64) error
	// written has the hashes of this layer's paths and of their directories. Whiteouts remove only what lower layers wrote.
	written map[uint64]struct{}
	seed    maphash.Seed
	// parent is the directory of the last entry, which most entries share with the next.
	parent *directory
	buffer []byte
}

type directory struct {
	*os.Root
	// name is the path as the layer spells it. resolved is relative to the root and has no links.
	name, resolved string
}

func newUnpacker(dir string, take func(bytes int64) error) (*unpacker, error) {
	root, err := os.OpenRoot(filepath.Clean(dir))
	if err != nil {
		return nil, err
	}
	return &unpacker{root: root, take: take, written: map[uint64]struct{}{}, seed: maphash.MakeSeed(), buffer: make([]byte, 256<<10)}, nil
}

func (u *unpacker) close() {
	u.closeParent()
	u.root.Close()
}

func (u *unpacker) closeParent() {
	if u.parent != nil {
		u.parent.Close()
		u.parent = nil
	}
}

func (u *unpacker) applyEntry(header *tar.Header, content io.Reader) error {
	name, err := cleanName(header.Name)
	if err != nil {
		return err
	}
	if name == "." || header.Typeflag == tar.TypeXGlobalHeader {
		return nil
	}
	dir, base := path.Dir(name), path.Base(name)
	if strings.HasPrefix(base, whiteoutPrefix) {
		return u.applyWhiteout(dir, base)
	}
	parent, err := u.openParent(dir)
	if err != nil {
		return err
	}
	resolved := path.Join(parent.resolved, base)
	u.markWritten(resolved)
	if header.Typeflag == tar.TypeDir {
		return u.makeDirectory(parent, base, header)
	}
	// Writing to an existing name would follow a link, or change the other names of a hard link.
	if err := parent.RemoveAll(base); err != nil {
		return err
	}
	if err := u.take(DiskBytes(max(header.Size, longLinkSize(header)))); err != nil {
		return err
	}
	switch header.Typeflag {
	case tar.TypeReg, tar.TypeGNUSparse, tar.TypeCont:
		return u.writeFile(parent, base, header, content)
	case tar.TypeSymlink:
		return parent.Symlink(header.Linkname, base)
	case tar.TypeLink:
		return u.makeHardLink(header.Linkname, resolved)
	case tar.TypeChar, tar.TypeBlock, tar.TypeFifo:
		return nil
	default:
		return fmt.Errorf("unknown type of tar entry %q", header.Typeflag)
	}
}

// longLinkSize is the size of a symbolic link that does not fit in its inode.
func longLinkSize(header *tar.Header) int64 {
	const inlineBytes = 59 // of ext4
	if header.Typeflag != tar.TypeSymlink || len(header.Linkname) <= inlineBytes {
		return 0
	}
	return int64(len(header.Linkname))
}

// cleanName returns a name relative to the root.
func cleanName(name string) (string, error) {
	cleaned := path.Clean(strings.TrimLeft(name, "/"))
	if !filepath.IsLocal(cleaned) {
		return "", errors.New("the path leaves the image's root")
	}
	return cleaned, nil
}

// resolve follows the links in name as a process in the container would.
func (u *unpacker) resolve(name string) (string, error) {
	joined, err := securejoin.SecureJoin(u.root.Name(), name)
	if err != nil {
		return "", err
	}
	return filepath.Rel(u.root.Name(), joined)
}

func (u *unpacker) openParent(name string) (*directory, error) {
	if u.parent != nil && u.parent.name == name {
		return u.parent, nil
	}
	u.closeParent()
	resolved, err := u.resolve(name)
	if err != nil {
		return nil, err
	}
	opened, err := u.root.OpenRoot(resolved)
	if errors.Is(err, fs.ErrNotExist) {
		// A layer need not list its directories.
		if err := u.take(DiskBytes(blockBytes) * int64(1+strings.Count(resolved, "/"))); err != nil {
			return nil, err
		}
		if err := u.root.MkdirAll(resolved, 0o755); err != nil {
			return nil, err
		}
		opened, err = u.root.OpenRoot(resolved)
	}
	if err != nil {
		return nil, err
	}
	u.parent = &directory{Root: opened, name: name, resolved: resolved}
	return u.parent, nil
}

func (u *unpacker) makeDirectory(parent *directory, base string, header *tar.Header) error {
	if existing, err := parent.Lstat(base); err != nil || !existing.IsDir() {
		if err := u.take(DiskBytes(blockBytes)); err != nil {
			return err
		}
		if err := parent.RemoveAll(base); err != nil {
			return err
		}
		if err := parent.Mkdir(base, 0o700); err != nil {
			return err
		}
	}
	return parent.Chmod(base, safeMode(header.FileInfo().Mode()))
}

func (u *unpacker) writeFile(parent *directory, base string, header *tar.Header, content io.Reader) error {
	file, err := parent.OpenFile(base, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	// The wrapper hides File.ReadFrom, which would allocate a buffer for each file.
	_, err = io.CopyBuffer(struct{ io.Writer }{file}, content, u.buffer)
	if err := errors.Join(err, file.Chmod(safeMode(fs.FileMode(header.Mode).Perm())), file.Close()); err != nil {
		return err
	}
	// Python compares a source's time with the one in its .pyc file.
	return parent.Chtimes(base, header.ModTime, header.ModTime)
}

func (u *unpacker) makeHardLink(target, resolved string) error {
	target, err := cleanName(target)
	if err != nil {
		return err
	}
	targetDir, err := u.resolve(path.Dir(target))
	if err != nil {
		return err
	}
	return u.root.Link(path.Join(targetDir, path.Base(target)), resolved)
}

func (u *unpacker) markWritten(resolved string) {
	for ; resolved != "." && !u.isWritten(resolved); resolved = path.Dir(resolved) {
		u.written[maphash.String(u.seed, resolved)] = struct{}{}
	}
}

func (u *unpacker) isWritten(resolved string) bool {
	_, ok := u.written[maphash.String(u.seed, resolved)]
	return ok
}

func (u *unpacker) applyWhiteout(dir, base string) error {
	u.closeParent()
	resolved, err := u.resolve(dir)
	if err != nil {
		return err
	}
	hidden := strings.TrimPrefix(base, whiteoutPrefix)
	switch {
	case base == opaqueWhiteout:
		err = u.removeLowerChildren(resolved)
	case hidden == "" || hidden == "." || hidden == "..":
		err = errors.New("the whiteout names no file")
	default:
		err = u.removeLower(path.Join(resolved, hidden))
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return nil
	}
	return err
}

// removeLower removes what lower layers have at a path, and keeps what this layer wrote there.
func (u *unpacker) removeLower(resolved string) error {
	if !u.isWritten(resolved) {
		return u.root.RemoveAll(resolved)
	}
	info, err := u.root.Lstat(resolved)
	if err != nil || !info.IsDir() {
		return err
	}
	return u.removeLowerChildren(resolved)
}

func (u *unpacker) removeLowerChildren(resolved string) error {
	dir, err := u.root.Open(resolved)
	if err != nil {
		return err
	}
	names, err := dir.Readdirnames(0)
	dir.Close()
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := u.removeLower(path.Join(resolved, name)); err != nil {
			return err
		}
	}
	return nil
}
