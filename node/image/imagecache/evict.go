package imagecache

import (
	"cmp"
	"context"
	"errors"
	"math"
	"os"
	"slices"
	"syscall"

	"github.com/muster-hpc/muster/node/image/imagespec"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/ops/host/filelock"
)

// spareShare is the part of the cache that a fetch gets beyond its need, if that is free. It saves a message for each file.
const spareShare = 1024

// reserve raises the reservation of a fetch to at least total, and returns the reservation. It evicts nothing unless that is enough.
func (c *Cache) reserve(ctx context.Context, image *entry, total, configured int64) (int64, error) {
	select {
	case c.reserving <- struct{}{}:
		defer func() { <-c.reserving }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	limit := c.findLimit(cmp.Or(configured, DefaultBytes))
	if total > limit.bytes {
		return 0, imagespec.Failf(imagespec.CauseCacheFull, "the image needs at least %s, but the node's image cache is limited to %s; "+
			"use a smaller image, or ask an administrator for a larger cache", imagespec.FormatBytes(total), limit)
	}
	// Each round removes an image from the candidates or fails. Another is needed if a victim was used meanwhile, or could not be deleted.
	for !c.tryReserve(image, total, limit.bytes) {
		if err := c.makeSpace(ctx, image, total, limit); err != nil {
			return 0, err
		}
	}
	return image.bytes, nil
}

// bound is how large the cache may be now.
type bound struct {
	bytes int64
	// isDisk is set if the disk allows less than the configuration.
	isDisk bool
}

func (b bound) String() string {
	if b.isDisk {
		return imagespec.FormatBytes(b.bytes) + " (its disk has no more space)"
	}
	return imagespec.FormatBytes(b.bytes)
}

// findLimit lowers the configured size to what the disk holds, so that a small disk causes evictions and not failed writes.
func (c *Cache) findLimit(configured int64) bound {
	free := c.freeBytes(c.options.Dir)
	c.mu.Lock()
	defer c.mu.Unlock()
	if free < configured-c.usedBytes {
		return bound{bytes: max(0, c.usedBytes+free), isDisk: true}
	}
	return bound{bytes: configured}
}

// readFreeBytes leaves 5% of the disk, at most 1 GiB, to the agent's own files. The result is negative if less is free.
func readFreeBytes(dir string) int64 {
	var disk syscall.Statfs_t
	if err := syscall.Statfs(dir, &disk); err != nil || disk.Blocks == 0 {
		return math.MaxInt64 // The file system does not tell.
	}
	return int64(disk.Bavail)*disk.Bsize - min(int64(disk.Blocks)*disk.Bsize/20, 1<<30)
}

func (c *Cache) tryReserve(image *entry, total, limit int64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	available := limit - (c.usedBytes - image.bytes)
	if total > available {
		return false
	}
	granted := max(image.bytes, total+min(limit/spareShare, available-total))
	c.usedBytes += granted - image.bytes
	image.bytes = granted
	return true
}

// makeSpace evicts the least recently used images that are neither pinned nor locked, if that lets the fetch fit.
func (c *Cache) makeSpace(ctx context.Context, image *entry, total int64, limit bound) error {
	candidates, usesBeforePins := c.listUnpinned()
	c.mu.Lock()
	kept := c.usedBytes - image.bytes
	c.mu.Unlock()
	var victims []*entry
	for _, candidate := range candidates {
		if kept+total <= limit.bytes {
			break
		}
		if !c.isLocked(ctx, candidate) {
			victims = append(victims, candidate)
			kept -= candidate.bytes
		}
	}
	if kept+total > limit.bytes {
		return imagespec.Failf(imagespec.CauseCacheFull, "the node's image cache is full: the image needs at least %s, and unfinished jobs hold %s of %s; "+
			"wait for those jobs, or ask an administrator for a larger cache", imagespec.FormatBytes(total), imagespec.FormatBytes(kept), limit)
	}
	for _, victim := range victims {
		// Deleting the victims before this one took time, in which a named container may have started.
		if !c.isLocked(ctx, victim) {
			c.evict(victim, usesBeforePins)
		}
	}
	return ctx.Err()
}

// listUnpinned returns the images that no job had pinned when Cache.uses had the returned value, the least recently used first.
func (c *Cache) listUnpinned() (images []*entry, usesBeforePins uint64) {
	c.mu.Lock()
	usesBeforePins = c.uses
	c.mu.Unlock()
	pinned := map[Pin]bool{}
	for _, pin := range c.options.Pinned() {
		pinned[pin] = true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, image := range c.images {
		if !pinned[image.Pin] && image.lastUse <= usesBeforePins {
			images = append(images, image)
		}
	}
	slices.SortFunc(images, func(a, b *entry) int { return cmp.Compare(a.lastUse, b.lastUse) })
	return images, usesBeforePins
}

// isLocked reports whether a container runs in the image. Each holds a shared lock on the root, because a named container can outlive
// the job that pinned its image.
func (c *Cache) isLocked(ctx context.Context, image *entry) bool {
	const noGroup = 65534 // The user owns the directories, so no group is needed.
	root := c.imageRoot(image)
	err := rights.User{UID: image.UID, GID: noGroup}.Within(ctx, func() error {
		dir, err := os.OpenFile(root, os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NOFOLLOW, 0)
		if err != nil {
			return err
		}
		defer filelock.Release(dir)
		return filelock.Lock(dir, syscall.LOCK_EX|syscall.LOCK_NB)
	})
	return errors.Is(err, syscall.EWOULDBLOCK) || ctx.Err() != nil
}

// evict deletes an image, unless it was used after Cache.uses had the given value: the job that used it is missing from the pins.
func (c *Cache) evict(image *entry, usesBeforePins uint64) {
	c.mu.Lock()
	if c.images[image.Pin] != image || image.lastUse > usesBeforePins {
		c.mu.Unlock()
		return
	}
	delete(c.images, image.Pin)
	// A new fetch of the image has the same directory, so it must wait.
	deletion := &fetch{done: make(chan struct{})}
	c.fetches[image.Pin] = deletion
	c.mu.Unlock()
	defer c.finishFetch(image.Pin, deletion)

	c.options.Log.Info("evicting image", "uid", image.UID, "digest", image.Digest, "bytes", image.bytes)
	c.deleteImage(image)
}
