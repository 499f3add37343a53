package localsets

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/ops/host/wake"
)

const (
	// linkName is in the agent's directory. It is the root of the jobs' directories, or a link to it, which a lease keeper follows too.
	linkName = "local"
	// The entries of the root. A directory is renamed before it is removed, so that a job never gets a half-removed one.
	jobFormat, trashPrefix = "job-%d", "trash-"
	// maxAsked bounds the jobs that one Sync asks about.
	maxAsked = 1000
	// removeRetry is the pause after a removal has failed.
	removeRetry = time.Minute
)

// Directories are the local directories of one node's jobs. They are safe for concurrent use.
type Directories struct {
	root     string
	log      *slog.Logger
	released wake.Signal

	// changing is held while a directory is made or renamed. It comes before mu.
	changing sync.Mutex
	mu       sync.Mutex
	// isReleased has a key for each job with a directory.
	isReleased map[uint32]bool
}

// Relocate puts the directories of an agent's jobs below a site's directory; empty means below the agent's own.
func Relocate(agentDir, siteDir, node string) error {
	link, root := filepath.Join(agentDir, linkName), ""
	if siteDir != "" {
		root = filepath.Join(siteDir, "muster-local-"+node)
	}
	if current, _ := os.Readlink(link); current == root { // empty unless it is a link
		return nil
	}
	if err := os.RemoveAll(link); err != nil || root == "" {
		return err
	}
	return os.Symlink(root, link)
}

// OpenDirectories finds what earlier agents have left. After a reboot all of it is released, because it was never synced to disk.
func OpenDirectories(agentDir string, wasRebooted bool, log *slog.Logger) *Directories {
	d := &Directories{root: filepath.Join(agentDir, linkName), log: log, released: wake.NewSignal(), isReleased: map[uint32]bool{}}
	if target, err := os.Readlink(d.root); err == nil {
		d.root = target
	}
	for _, name := range d.list() {
		var job uint32
		if _, err := fmt.Sscanf(name, jobFormat, &job); err == nil {
			d.isReleased[job] = wasRebooted
		}
	}
	return d
}

// checkRoot refuses a root that a user has made: a site's directory may be writable for all.
func (d *Directories) checkRoot() error {
	info, err := os.Lstat(d.root)
	if err == nil && (!info.IsDir() || ownerOf(info) != uint32(os.Geteuid())) {
		return fmt.Errorf("%s is not a directory of the agent's user; remove it", d.root)
	}
	return err
}

func ownerOf(info fs.FileInfo) uint32 { return info.Sys().(*syscall.Stat_t).Uid }

// list returns nothing for a root that Create would refuse.
func (d *Directories) list() (names []string) {
	if d.checkRoot() != nil {
		return nil
	}
	entries, _ := os.ReadDir(d.root)
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// Dir returns a job's directory.
func (d *Directories) Dir(job uint32) string {
	return filepath.Join(d.root, fmt.Sprintf(jobFormat, job))
}

// Create makes a job's directory unless the job still has one.
func (d *Directories) Create(job uint32, user rights.User) error {
	d.changing.Lock()
	defer d.changing.Unlock()
	if err := os.Mkdir(d.root, 0o711); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if err := d.checkRoot(); err != nil {
		return err
	}
	if err := errors.Join(os.Chmod(d.root, 0o711), d.discardIfReleased(job)); err != nil {
		return err
	}
	d.mu.Lock()
	d.isReleased[job] = false
	d.mu.Unlock()
	if err := os.Mkdir(d.Dir(job), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if os.Geteuid() != 0 {
		return nil
	}
	return os.Lchown(d.Dir(job), int(user.UID), int(user.GID))
}

// CapacityMB returns the size of the file system with the directories. Create must have been called.
func (d *Directories) CapacityMB() (uint64, error) {
	var stat syscall.Statfs_t
	err := syscall.Statfs(d.root, &stat)
	return stat.Blocks * uint64(stat.Bsize) >> 20, err
}

// discardIfReleased needs d.changing.
func (d *Directories) discardIfReleased(job uint32) error {
	d.mu.Lock()
	isReleased := d.isReleased[job]
	d.mu.Unlock()
	if !isReleased {
		return nil
	}
	if err := os.Rename(d.Dir(job), filepath.Join(d.root, trashPrefix+rand.Text())); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.isReleased, job)
	d.released.Notify()
	return nil
}

// IdleJobs returns the jobs that have a directory and are not active.
func (d *Directories) IdleJobs(isActive func(job uint32) bool) (jobs []uint32) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for job, isReleased := range d.isReleased {
		if !isReleased && !isActive(job) && len(jobs) < maxAsked {
			jobs = append(jobs, job)
		}
	}
	return jobs
}

// Release has Run delete a job's directory.
func (d *Directories) Release(job uint32) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, exists := d.isReleased[job]; exists {
		d.isReleased[job] = true
		d.released.Notify()
	}
}

// Run deletes released directories until ctx ends.
func (d *Directories) Run(ctx context.Context) {
	for ctx.Err() == nil {
		if err := d.removeReleased(); err != nil {
			d.log.Error("cannot remove the local directory of a job; retrying", "err", err)
			wake.Sleep(ctx, removeRetry)
		} else {
			d.released.Wait(ctx)
		}
	}
}

func (d *Directories) removeReleased() (err error) {
	d.changing.Lock()
	d.mu.Lock()
	jobs := slices.Collect(maps.Keys(d.isReleased))
	d.mu.Unlock()
	for _, job := range jobs {
		err = errors.Join(err, d.discardIfReleased(job))
	}
	d.changing.Unlock()
	for _, name := range d.list() {
		if strings.HasPrefix(name, trashPrefix) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(d.root, name)))
		}
	}
	return err
}
