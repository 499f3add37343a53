package aside

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/muster-hpc/muster/proto/frameworks"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// Prefix begins the name of the directory that has what a job has set aside. The job's id follows.
	Prefix = ".muster-aside-"
	// maxName bounds the part of a hidden name that repeats the original one, so that the whole fits in 255 bytes.
	maxName = 200
	// unfinished is the name under which something is made before it gets its path.
	unfinished = "unfinished"
)

// rename makes every change. Tests replace it to interrupt a call.
var rename = os.Rename

// shelf has what one job has set aside from one declared directory, under names such as 3fa9c0d1e2b4-last.ckpt.1.aside. Both ends of
// the original name are covered, because recursive globs also search hidden directories.
type shelf struct {
	declared string
	job      uint32
}

func (h shelf) inside() string { return filepath.Join(h.declared, fmt.Sprint(Prefix, h.job)) }
func (h shelf) beside() string {
	return filepath.Join(filepath.Dir(h.declared), fmt.Sprint(Prefix, h.job))
}

// tag begins the hidden names of what came from a directory. version tells the saves at one path apart.
func tag(dir, version string) string {
	return fmt.Sprintf("%.6x-", sha256.Sum256([]byte(dir+"\x00"+version)))
}

// find returns where the latest files from a path are, or "", and a free name for the next ones.
func (h shelf) find(path, version string) (latest, freeName string) {
	name := filepath.Base(path)
	name = tag(filepath.Dir(path), version) + strings.ToValidUTF8(name[max(0, len(name)-maxName):], "")
	for n := 1; ; n++ {
		freeName = fmt.Sprintf("%s.%d.aside", name, n)
		places := []string{filepath.Join(h.inside(), freeName), filepath.Join(h.beside(), freeName)}
		at := slices.IndexFunc(places, func(p string) bool { return exists(p) && h.isUsers(filepath.Dir(p)) })
		if at < 0 {
			return latest, freeName
		}
		latest = places[at]
	}
}

// isUsers reports whether a hidden directory is the user's: in a shared directory another user can make one of that name. Some mounts
// show one owner for all files, so the owner of the declared directory counts too.
func (h shelf) isUsers(dir string) bool {
	var own, declared syscall.Stat_t
	if syscall.Lstat(dir, &own) != nil || own.Mode&syscall.S_IFMT != syscall.S_IFDIR {
		return false
	}
	return int(own.Uid) == os.Geteuid() || syscall.Stat(h.declared, &declared) == nil && own.Uid == declared.Uid
}

// create makes a hidden directory. It is private, because its contents may come from a private directory.
func (h shelf) create(dir string) error {
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if !h.isUsers(dir) {
		return &fs.PathError{Op: "use", Path: dir, Err: syscall.EACCES}
	}
	return nil
}

// put moves a file or directory out of sight, and returns its new path.
func (h shelf) put(path, version string, format apiv1.CheckpointFormat) (hidden string, err error) {
	_, name := h.find(path, version)
	for _, dir := range h.places(format) {
		if err = h.create(dir); err != nil {
			continue
		}
		hidden = filepath.Join(dir, name)
		if err = rename(path, hidden); err == nil {
			return hidden, nil
		}
		_ = syscall.Rmdir(dir) // It succeeds only if the directory is empty.
	}
	return "", err
}

// places returns the hidden directories for a save, the better one first.
func (h shelf) places(format apiv1.CheckpointFormat) []string {
	if h.mayListEverything(format) {
		return []string{h.beside(), h.inside()}
	}
	return []string{h.inside()}
}

// mayListEverything reports whether the program may read a number from every name in the declared directory, as Accelerate and many
// training loops do. A hidden directory there would break it.
func (h shelf) mayListEverything(format apiv1.CheckpointFormat) bool {
	lacksNumber := func(name string) bool { return !digits.MatchString(name) }
	return !frameworks.OfFormat(format).Saves.FiltersNames && !slices.ContainsFunc(listNames(h.declared), lacksNumber)
}

// install has a file or link made out of sight, and then gives it its path.
func (h shelf) install(path string, write func(temporary string) error) error {
	if err := h.create(h.inside()); err != nil {
		return err
	}
	return installFrom(h.inside(), path, write)
}

// installFrom is install with a hidden directory that exists.
func installFrom(place, path string, write func(temporary string) error) error {
	temporary := filepath.Join(place, unfinished)
	_ = os.RemoveAll(temporary) // An interrupted call may have left it.
	defer os.RemoveAll(temporary)
	if err := write(temporary); err != nil {
		return err
	}
	return rename(temporary, path)
}

// takeBack moves hidden files to their path, unless something else is there.
func takeBack(hidden, path string) error {
	if exists(path) {
		return fmt.Errorf("%s exists; move it away first, or use the files at %s", path, hidden)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	if err := rename(hidden, path); err != nil {
		return err
	}
	_ = syscall.Rmdir(filepath.Dir(hidden)) // It succeeds only if the directory is empty.
	return nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// listNames returns the names in a directory; none if the user cannot list it, because then the program cannot either.
func listNames(dir string) []string {
	entries, _ := os.ReadDir(dir)
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
	}
	return names
}
