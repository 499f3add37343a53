package imagecache

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/node/image/imagespec"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/ops/host/fspath"
	"github.com/muster-hpc/muster/proto/imageref"
)

const (
	indexName    = "index"
	digestsName  = "digests"
	digestPrefix = "sha256:"
	// deleteAttempts covers a killed unsquashfs that still creates a file while its directory is deleted.
	deleteAttempts = 3
)

// record is the stored form of an entry.
type record struct {
	UID    uint32           `json:"uid"`
	Digest string           `json:"digest"`
	Bytes  int64            `json:"bytes"`
	Config imagespec.Config `json:"config"`
}

func (c *Cache) userDir(uid uint32) string {
	return filepath.Join(c.options.Dir, strconv.FormatUint(uint64(uid), 10))
}

func (c *Cache) imageDir(image *entry) string {
	return filepath.Join(c.userDir(image.UID), strings.TrimPrefix(image.Digest, digestPrefix))
}

func (c *Cache) imageRoot(image *entry) string {
	return filepath.Join(c.imageDir(image), imagespec.RootName)
}

func (c *Cache) recordFile(image *entry) string {
	return filepath.Join(c.options.Dir, indexName, fmt.Sprintf("%d-%s.json", image.UID, strings.TrimPrefix(image.Digest, digestPrefix)))
}

func (c *Cache) writeRecord(image *entry, fetched imagespec.Image) error {
	content, err := json.Marshal(record{UID: image.UID, Digest: image.Digest, Bytes: fetched.Bytes, Config: fetched.Config})
	if err != nil {
		return err
	}
	return atomicfile.WriteDurable(c.recordFile(image), content, 0o600)
}

func readRecord(file string) (stored record, err error) {
	content, err := os.ReadFile(file)
	if err != nil {
		return record{}, err
	}
	err = json.Unmarshal(content, &stored)
	return stored, err
}

// load reads the records at the first use, and deletes what a crash left behind.
func (c *Cache) load() error {
	c.loading.Lock()
	defer c.loading.Unlock()
	if c.isLoaded {
		return nil
	}
	if err := c.createDirs(); err != nil {
		return fmt.Errorf("cannot use the node's image cache: %w", err)
	}
	images, err := c.readIndex()
	if err != nil {
		return fmt.Errorf("cannot read the node's image cache: %w", err)
	}
	c.deleteUnrecorded(images)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, image := range images {
		c.uses++
		image.lastUse = c.uses
		c.images[image.Pin] = image
		c.usedBytes += image.bytes
	}
	c.isLoaded = true
	return nil
}

func (c *Cache) createDirs() error {
	if err := fspath.MakeDirs(c.options.Dir, 0o711); err != nil {
		return err
	}
	var stat syscall.Stat_t
	if err := syscall.Stat(c.options.Dir, &stat); err != nil {
		return err
	}
	if int(stat.Uid) != os.Geteuid() || stat.Mode&0o022 != 0 {
		return fmt.Errorf("other users can change %s; give the cache a directory that only the agent's user can write", c.options.Dir)
	}
	return os.MkdirAll(filepath.Join(c.options.Dir, indexName), 0o700)
}

// readIndex returns the recorded images, the least recently used first.
func (c *Cache) readIndex() ([]*entry, error) {
	index := filepath.Join(c.options.Dir, indexName)
	files, err := os.ReadDir(index)
	if err != nil {
		return nil, err
	}
	var images []*entry
	used := map[Pin]time.Time{}
	for _, file := range files {
		path := filepath.Join(index, file.Name())
		info, statErr := file.Info()
		stored, readErr := readRecord(path)
		// An unreadable record may be that of a running job's image, whose files must not be deleted.
		if err, ok := errors.AsType[*fs.PathError](errors.Join(statErr, readErr)); ok {
			return nil, err
		}
		image := &entry{Pin: Pin{UID: stored.UID, Digest: stored.Digest}, bytes: stored.Bytes}
		if readErr != nil || !imageref.IsDigest(stored.Digest) || c.recordFile(image) != path {
			_ = os.Remove(path)
			continue
		}
		used[image.Pin] = info.ModTime()
		images = append(images, image)
	}
	slices.SortFunc(images, func(a, b *entry) int { return used[a.Pin].Compare(used[b.Pin]) })
	return images, nil
}

// deleteUnrecorded touches only names that the cache could have made, in case Dir has other uses by mistake.
func (c *Cache) deleteUnrecorded(images []*entry) {
	recorded := map[string]bool{}
	for _, image := range images {
		recorded[c.imageDir(image)] = true
	}
	users, _ := os.ReadDir(c.options.Dir)
	for _, user := range users {
		uid, err := strconv.ParseUint(user.Name(), 10, 32)
		if err != nil || !user.IsDir() {
			continue
		}
		dirs, _ := os.ReadDir(c.userDir(uint32(uid)))
		for _, dir := range dirs {
			leftover := &entry{Pin: Pin{UID: uint32(uid), Digest: digestPrefix + dir.Name()}}
			if imageref.IsDigest(leftover.Digest) && !recorded[c.imageDir(leftover)] {
				c.deleteImage(leftover)
			}
		}
	}
}

// prepareUser creates the user's directory, or makes it private again.
func (c *Cache) prepareUser(user rights.User) error {
	if err := c.load(); err != nil {
		return err
	}
	// No user can replace this name with a link, because only the agent writes to its parent.
	dir := c.userDir(user.UID)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if os.Geteuid() == 0 {
		if err := os.Lchown(dir, int(user.UID), int(user.GID)); err != nil {
			return err
		}
	}
	return os.Chmod(dir, 0o700)
}

// deleteImage deletes an image that is not in the table, or what a failed fetch wrote. Files that remain stay counted.
func (c *Cache) deleteImage(image *entry) {
	if err := c.deleteFiles(image); err != nil {
		c.options.Log.Warn("cannot delete an image; its space stays in use", "directory", c.imageDir(image), "error", err)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.usedBytes -= image.bytes
}

func (c *Cache) deleteFiles(image *entry) error {
	err := os.Remove(c.recordFile(image))
	if err == nil {
		// After a crash, the record must not describe a partly deleted image.
		err = atomicfile.SyncDir(filepath.Dir(c.recordFile(image)))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for range deleteAttempts {
		// RemoveAll follows no link in or at the end of this path, and the agent controls the parts before.
		if err = os.RemoveAll(c.imageDir(image)); err == nil {
			return nil
		}
		if errors.Is(err, fs.ErrPermission) && os.Geteuid() != 0 {
			makeWritable(c.imageDir(image))
		}
	}
	return err
}

// makeWritable lets an agent without root delete the read-only directories of an interrupted unsquashfs.
func makeWritable(dir string) {
	_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() {
			_ = os.Chmod(path, 0o700)
		}
		return nil
	})
}
