package imagecache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/node/image/imagespec"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/proto/imageref"
)

// DefaultBytes is the default bound of a cache. It holds four or five large training images.
const DefaultBytes = 100 << 30

// progressInterval is how often a step that waits for another step's fetch reports the progress.
const progressInterval = 250 * time.Millisecond

// Options configure a Cache.
type Options struct {
	// Dir belongs to one agent. Users must be able to search its parents.
	Dir string
	// Program is the path of muster-container.
	Program string
	// Pinned returns the images that must stay. It must include an image from before Fetch is called until the last use of the
	// image's root. The cache calls it when space is short.
	Pinned func() []Pin
	// Log may be nil.
	Log *slog.Logger
}

// Pin identifies one user's copy of an image.
type Pin struct {
	UID    uint32
	Digest string
}

// Request names an image and the user who wants it.
type Request struct {
	User rights.User
	// Env is the job's environment, which locates credentials and proxies.
	Env       []string
	Reference string
	// WorkDir is where a relative path starts.
	WorkDir string
	// Digest is what Resolve returned for the job. Only Fetch reads it.
	Digest     string
	Registries imagespec.Registries
	// CacheBytes bounds the whole cache. 0 means DefaultBytes.
	CacheBytes int64
	// Progress, if set, is called about four times a second on the caller's goroutine.
	Progress func(imagespec.Progress)
	// Started, if set, is called before muster-container reads the request, to move the process into the job's cgroup.
	Started func(pid int) error
}

// Cache is a node's image cache. Its methods are safe for concurrent use, and their errors are an *imagespec.Failure or wrap the context's.
type Cache struct {
	options Options
	// freeBytes returns how much more the cache may write to its disk.
	freeBytes func(dir string) int64

	// loading serializes the first use, and guards isLoaded.
	loading  sync.Mutex
	isLoaded bool
	// reserving is held, by sending, while space is granted. So space that an eviction frees goes to the fetch that evicted.
	reserving chan struct{}

	mu      sync.Mutex
	images  map[Pin]*entry
	fetches map[Pin]*fetch
	// usedBytes counts images, reservations, and files that are still being deleted.
	usedBytes int64
	// uses counts lookups and insertions. It orders them without a clock.
	uses uint64
}

// entry is a complete image.
type entry struct {
	Pin
	bytes int64
	// lastUse is a value of Cache.uses.
	lastUse uint64
}

// fetch is a running fetch or deletion of an image, for which other steps wait.
type fetch struct {
	done     chan struct{}
	progress atomic.Pointer[imagespec.Progress]
}

// Open returns the cache in a directory, which it creates or reads at the first use.
func Open(options Options) (*Cache, error) {
	dir, err := filepath.Abs(options.Dir)
	if err != nil {
		return nil, fmt.Errorf("open the image cache: %w", err)
	}
	options.Dir = dir
	options.Log = cmp.Or(options.Log, slog.New(slog.DiscardHandler))
	return &Cache{
		options: options, freeBytes: readFreeBytes, reserving: make(chan struct{}, 1), images: map[Pin]*entry{}, fetches: map[Pin]*fetch{},
	}, nil
}

// Resolve returns the digest that a reference has now, or "" for a directory.
func (c *Cache) Resolve(ctx context.Context, request Request) (string, error) {
	reference, err := imageref.Parse(request.Reference)
	if err != nil {
		return "", imagespec.Failf(imagespec.CauseInvalid, "%v", err)
	}
	if reference.Digest != "" {
		return reference.Digest, nil
	}
	digest, err := c.resolve(ctx, request)
	return digest, nameImage(request, err)
}

func (c *Cache) resolve(ctx context.Context, request Request) (string, error) {
	if err := c.prepareUser(request.User); err != nil {
		return "", err
	}
	result, err := c.runHelper(ctx, helperCall{verb: "resolve", request: request})
	if err != nil {
		return "", err
	}
	if r := result.Resolved; r == nil || r.Digest != "" && !imageref.IsDigest(r.Digest) {
		return "", errBadAnswer
	}
	return result.Resolved.Digest, nil
}

// Fetch returns the image with the request's digest, from the cache if it is there. Without a digest it returns a directory in place.
func (c *Cache) Fetch(ctx context.Context, request Request) (imagespec.Image, error) {
	if _, err := imageref.Parse(request.Reference); err != nil {
		return imagespec.Image{}, imagespec.Failf(imagespec.CauseInvalid, "%v", err)
	}
	find := c.findOrFetch
	if request.Digest == "" {
		find = c.readDirectory
	}
	image, err := find(ctx, request)
	image.Config = image.Config.Expand(request.Env)
	return image, nameImage(request, err)
}

func (c *Cache) readDirectory(ctx context.Context, request Request) (imagespec.Image, error) {
	result, err := c.runHelper(ctx, helperCall{verb: "fetch", request: request})
	if err != nil {
		return imagespec.Image{}, err
	}
	if result.Fetched == nil {
		return imagespec.Image{}, errBadAnswer
	}
	return *result.Fetched, nil
}

func (c *Cache) findOrFetch(ctx context.Context, request Request) (imagespec.Image, error) {
	if !imageref.IsDigest(request.Digest) {
		return imagespec.Image{}, imagespec.Failf(imagespec.CauseInvalid, "%.80q is not a digest", request.Digest)
	}
	if err := c.load(); err != nil {
		return imagespec.Image{}, err
	}
	pin := Pin{UID: request.User.UID, Digest: request.Digest}
	// If another step's fetch fails, this step tries itself: its credentials and time limit may differ.
	for ctx.Err() == nil {
		cached, running, isMine := c.lookUp(pin)
		switch {
		case cached != nil:
			image, err := c.readImage(cached, request.User)
			if !errors.Is(err, fs.ErrNotExist) {
				return image, err
			}
			c.evict(cached, math.MaxUint64)
		case isMine:
			defer c.finishFetch(pin, running)
			return c.fetchImage(ctx, request, running)
		default:
			running.wait(ctx, request.Progress)
		}
	}
	return imagespec.Image{}, ctx.Err()
}

// lookUp returns the cached image or its fetch. If there is neither, it registers a fetch that the caller must run and finish.
func (c *Cache) lookUp(pin Pin) (cached *entry, running *fetch, isMine bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if cached := c.images[pin]; cached != nil {
		c.uses++
		cached.lastUse = c.uses
		return cached, nil, false
	}
	if running := c.fetches[pin]; running != nil {
		return nil, running, false
	}
	c.fetches[pin] = &fetch{done: make(chan struct{})}
	return nil, c.fetches[pin], true
}

func (c *Cache) finishFetch(pin Pin, running *fetch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.fetches[pin] == running {
		delete(c.fetches, pin)
	}
	close(running.done)
}

func (f *fetch) wait(ctx context.Context, report func(imagespec.Progress)) {
	ticker := time.NewTicker(progressInterval)
	defer ticker.Stop()
	for {
		if progress := f.progress.Load(); progress != nil && report != nil {
			report(*progress)
		}
		select {
		case <-ticker.C:
		case <-f.done:
			return
		case <-ctx.Done():
			return
		}
	}
}

func (c *Cache) fetchImage(ctx context.Context, request Request, running *fetch) (imagespec.Image, error) {
	if err := c.prepareUser(request.User); err != nil {
		return imagespec.Image{}, err
	}
	image := &entry{Pin: Pin{UID: request.User.UID, Digest: request.Digest}}
	// An earlier deletion may have failed.
	if err := c.deleteFiles(image); err != nil {
		return imagespec.Image{}, imagespec.Failf(imagespec.CauseOther, "cannot delete an older copy: %v", err)
	}
	started := time.Now()
	result, err := c.runHelper(ctx, helperCall{
		verb:        "fetch",
		request:     request,
		destination: c.imageDir(image),
		observe:     running.progress.Store,
		reserve:     func(total int64) (int64, error) { return c.reserve(ctx, image, total, request.CacheBytes) },
	})
	if err == nil {
		err = c.commit(image, result.Fetched)
	}
	if err != nil {
		c.deleteImage(image)
		return imagespec.Image{}, err
	}
	c.options.Log.Info("fetched image", "uid", image.UID, "digest", image.Digest, "bytes", image.bytes, "duration", time.Since(started))
	return imagespec.Image{Root: c.imageRoot(image), Config: result.Fetched.Config, Bytes: image.bytes}, nil
}

// commit turns a reservation into an image.
func (c *Cache) commit(image *entry, fetched *imagespec.Image) error {
	if fetched == nil || fetched.Bytes < 0 || fetched.Bytes > image.bytes {
		return errBadAnswer
	}
	if err := c.writeRecord(image, *fetched); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.usedBytes -= image.bytes - fetched.Bytes
	image.bytes = fetched.Bytes
	c.uses++
	image.lastUse = c.uses
	c.images[image.Pin] = image
	return nil
}

// readImage costs the same for every size of image.
func (c *Cache) readImage(image *entry, user rights.User) (imagespec.Image, error) {
	stored, err := readRecord(c.recordFile(image))
	if err != nil {
		return imagespec.Image{}, err
	}
	root := c.imageRoot(image)
	// The user may have deleted the image.
	err = user.Do(func() error {
		_, err := os.Lstat(root)
		return err
	})
	if errors.Is(err, fs.ErrNotExist) {
		return imagespec.Image{}, err
	}
	if err != nil {
		return imagespec.Image{}, imagespec.Failf(imagespec.CauseOther, "the cached copy is unusable: %v; delete %s", err, c.imageDir(image))
	}
	now := time.Now()
	_ = os.Chtimes(c.recordFile(image), now, now) // The time only orders evictions after a restart.
	return imagespec.Image{Root: root, Config: stored.Config, Bytes: stored.Bytes}, nil
}

// nameImage adds the reference to an error, and gives a cause to an error of the agent's own.
func nameImage(request Request, err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("image %s: %w", request.Reference, err)
	}
	named := &imagespec.Failure{Cause: imagespec.CauseNode, Message: fmt.Sprintf("image %s: %v", request.Reference, err)}
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		named.Cause = imagespec.CauseCacheFull
	}
	if failure, ok := errors.AsType[*imagespec.Failure](err); ok {
		named.Cause, named.Temporary = failure.Cause, failure.Temporary
	}
	return named
}
