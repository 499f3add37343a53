package named

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/ops/host/filelock"
)

const (
	// MaxPerUser is more than the images of one pipeline, and bounds the layers that a script with generated names leaves.
	MaxPerUser = 16
	// MaxIdle lets a container outlast a weekend and a wait in the queue.
	MaxIdle = 7 * 24 * time.Hour
)

// removedPrefix begins the name of a container that is being deleted.
const removedPrefix = ".removed-"

// Trim removes a user's least recently used idle containers beyond MaxPerUser.
func Trim(userDir string) error {
	return removeIdle(userDir, unix.LOCK_EX, func(newer int, _ fs.FileInfo) bool { return newer >= MaxPerUser })
}

// Expire removes the containers of all users that have been idle for MaxIdle.
func Expire(root string, now time.Time) error {
	users, err := os.ReadDir(root)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	isExpired := func(newer int, entry fs.FileInfo) bool {
		return newer >= MaxPerUser || now.Sub(entry.ModTime()) > MaxIdle
	}
	for _, user := range users {
		userErr := removeIdle(filepath.Join(root, user.Name()), unix.LOCK_EX|unix.LOCK_NB, isExpired)
		if !errors.Is(userErr, unix.EWOULDBLOCK) {
			err = errors.Join(err, userErr)
		}
	}
	return err
}

// selector chooses a container for removal. newer is the number of containers that were used more recently.
type selector func(newer int, entry fs.FileInfo) bool

// removeIdle removes the selected containers that no step uses. how is the flock operation for the user's directory.
func removeIdle(userDir string, how int, isSelected selector) error {
	root, err := os.OpenRoot(userDir)
	if err != nil {
		return err
	}
	defer root.Close()
	removed, err := renameIdle(root, how, isSelected)
	for _, name := range removed {
		err = errors.Join(err, RemoveTree(userDir, name))
	}
	return err
}

// renameIdle frees the names under the lock, so that no step waits while a large layer is deleted. It also returns what an
// interrupted removal has left.
func renameIdle(root *os.Root, how int, isSelected selector) (removed []string, err error) {
	listing, err := root.Open(".")
	if err != nil {
		return nil, err
	}
	defer listing.Close()
	if err := filelock.Lock(listing, how); err != nil {
		return nil, err
	}
	entries, err := listing.Readdir(-1)
	slices.SortFunc(entries, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	newer := 0
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), removedPrefix) {
			removed = append(removed, entry.Name())
			continue
		}
		if isSelected(newer, entry) && !isInUse(root, entry.Name()) {
			name := removedPrefix + rand.Text()
			err = errors.Join(err, root.Rename(entry.Name(), name))
			removed = append(removed, name)
		}
		newer++
	}
	return removed, err
}

func isInUse(root *os.Root, name string) bool {
	dir, err := root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return false
	}
	defer dir.Close()
	return filelock.Lock(dir, unix.LOCK_EX|unix.LOCK_NB) != nil
}

// RemoveTree removes parent/name with all it holds, including directories that a container made read-only. It follows no link.
func RemoveTree(parent, name string) error {
	root, err := os.OpenRoot(parent)
	if err != nil {
		return err
	}
	defer root.Close()
	err = root.RemoveAll(name)
	if !errors.Is(err, fs.ErrPermission) || os.Geteuid() == 0 {
		return err
	}
	// The second removal reports whatever this walk cannot open.
	_ = fs.WalkDir(root.FS(), name, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() {
			_ = root.Chmod(path, 0o700)
		}
		return nil
	})
	return root.RemoveAll(name)
}
