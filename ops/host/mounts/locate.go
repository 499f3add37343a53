package mounts

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"unicode"
	"unicode/utf8"
)

// maxLinks is the kernel's bound on symbolic links in one lookup.
const maxLinks = 40

// outageErrors are the errors with which network, FUSE and disk file systems say that they cannot serve.
var outageErrors = []syscall.Errno{
	syscall.EIO, syscall.ESTALE, syscall.ENOTCONN, syscall.ETIMEDOUT, syscall.EHOSTDOWN, syscall.EHOSTUNREACH, syscall.ENETDOWN,
	syscall.ENETUNREACH, syscall.ECONNABORTED, syscall.ECONNREFUSED, syscall.ECONNRESET, syscall.ESHUTDOWN, syscall.EREMOTEIO,
	syscall.ENODEV, syscall.ENOLINK,
}

// IsOutage reports whether an error of a file operation means that the file system is failing, whatever the path.
func IsOutage(err error) bool {
	var errno syscall.Errno
	return errors.As(err, &errno) && slices.Contains(outageErrors, errno)
}

// Location says where a directory is, or would be.
type Location struct {
	// Table is the mount table after the lookup, which may have triggered automounts.
	Table Table
	// Err is why the directory could not be opened; nil if it could.
	Err error
	// Last is the last path that was looked up, without symbolic links.
	Last string

	// route has every directory on the way, without symbolic links. It goes on by name past one that does not exist.
	route []string
}

// Locate follows an absolute path to a directory. It fails only if the mount table cannot be read.
func Locate(dir string) (Location, error) {
	locations, err := LocateAll(dir)
	return locations[0], err
}

// LocateAll is Locate for several directories. It reads the mount table once, after all lookups.
func LocateAll(dirs ...string) ([]Location, error) {
	locations := make([]Location, len(dirs))
	for i, dir := range dirs {
		locations[i].open(dir)
	}
	table, err := ReadTable()
	for i := range locations {
		locations[i].Table = table
	}
	return locations, err
}

func (l *Location) open(dir string) {
	l.walk(dir)
	if l.Err == nil {
		l.Err = revalidate(l.Last)
	}
}

// revalidate opens a directory. Unlike stat, that makes an NFS client ask its server. Tests replace it.
var revalidate = func(dir string) error {
	fd, err := syscall.Open(dir, syscall.O_RDONLY|syscall.O_DIRECTORY|syscall.O_CLOEXEC, 0)
	if err == nil {
		_ = syscall.Close(fd) // nothing was written
	}
	return err
}

func (l *Location) walk(dir string) {
	at, rest, links := "/", strings.Split(dir, "/"), 0
	for len(rest) > 0 {
		next := filepath.Join(at, rest[0])
		rest = rest[1:]
		if target := l.lookUp(next); target != "" {
			if links++; links > maxLinks {
				l.Err = syscall.ELOOP
				return
			}
			if filepath.IsAbs(target) {
				at = "/"
			}
			rest = append(strings.Split(target, "/"), rest...)
			continue
		}
		at = next
		l.route = append(l.route, at)
	}
}

// lookUp looks at one path unless an earlier one failed, and returns the target if it is a symbolic link.
func (l *Location) lookUp(path string) (target string) {
	if l.Err != nil {
		return ""
	}
	l.Last = path
	info, err := os.Lstat(path)
	// An NFS client remembers a missing name until it sees the directory change, although another host may have created it.
	if errors.Is(err, fs.ErrNotExist) && revalidate(filepath.Dir(path)) == nil {
		info, err = os.Lstat(path)
	}
	if err == nil && info.Mode()&fs.ModeSymlink != 0 {
		target, err = os.Readlink(path)
	}
	l.Err = errors.Unwrap(err) // the error number, without the path
	return target
}

// Absent reports whether the directory does not exist.
func (l Location) Absent() bool { return errors.Is(l.Err, fs.ErrNotExist) }

// Mounts returns the mount points on the way to the directory. It leaves out those whose names the protocol cannot carry.
func (l Location) Mounts() []string {
	var points []string
	for _, dir := range l.route {
		if l.Table.mounted[dir] && utf8.ValidString(dir) && !strings.ContainsFunc(dir, unicode.IsControl) {
			points = append(points, dir)
		}
	}
	return points
}

// Unmounted returns the first of the points that is on the way to the directory and has no mount; empty if there is none.
func (l Location) Unmounted(points []string) string {
	for _, dir := range l.route {
		if !l.Table.mounted[dir] && slices.Contains(points, dir) {
			return dir
		}
	}
	return ""
}

// MissingMount returns the mount point on the way to the directory whose mount is missing; empty if there is none.
// ofJob are the mount points that a job saw anywhere; ofNode reports those that this node has had or is configured with.
//
// Nodes may differ: a file server has on its root file system what others mount. So one expectation alone counts only where the
// mount point looks bare.
func (l Location) MissingMount(ofJob []string, ofNode func(point string) bool) string {
	for _, dir := range l.route {
		if l.Table.mounted[dir] {
			continue
		}
		byJob, byNode := slices.Contains(ofJob, dir), ofNode(dir)
		if !byJob && !byNode {
			continue
		}
		automountFailed := l.Table.automounts[dir] || l.Table.automounts[filepath.Dir(dir)]
		if (byJob && byNode) || automountFailed {
			return dir
		}
		exists, empty := readMountPoint(dir)
		onlyStrayFiles := byNode && exists && l.Absent()
		if empty || onlyStrayFiles {
			return dir
		}
	}
	return ""
}

// readMountPoint reports whether a directory exists and is empty. An unreadable one counts as empty: administrators close bare
// mount points to keep files out.
func readMountPoint(dir string) (exists, empty bool) {
	f, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		_, statErr := os.Lstat(dir)
		closed := statErr == nil && errors.Is(err, fs.ErrPermission)
		return closed, closed
	}
	defer f.Close()
	_, err = f.Readdirnames(1)
	return true, errors.Is(err, io.EOF)
}
