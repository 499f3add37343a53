package named

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/ops/host/filelock"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// ImageFile, in a container's directory, has its ContainerImage. The container exists once this file does.
const ImageFile = "image"

// Roots returns the directories, in an agent's directory, of the containers that outlast jobs and of those that do not.
func Roots(agentDir string) (ofUsers, ofJobs string) {
	return filepath.Join(agentDir, "containers"), filepath.Join(agentDir, "job-containers")
}

// JobDir returns the directory, below the second of Roots, of the containers that end with a job's attempt on this node. No later
// attempt has the same.
func JobDir(root string, job uint32, fence *apiv1.Fence) string {
	return filepath.Join(root, fmt.Sprintf("%d.%d.%d.%d", job, fence.GetAttempt(), fence.GetPlacement(), fence.GetIncarnation()))
}

// UserDir returns the directory of a user's containers, and creates it if necessary.
func UserDir(root string, uid, gid uint32) (string, error) {
	dir := filepath.Join(root, strconv.FormatUint(uint64(uid), 10))
	if err := MakeUserDir(dir, uid, gid); err != nil {
		return "", fmt.Errorf("creating the directory of named containers: %w", err)
	}
	return dir, nil
}

// MakeUserDir creates a directory that only one user can enter, in a parent that users can pass through but not change.
func MakeUserDir(dir string, uid, gid uint32) error {
	parent := filepath.Dir(dir)
	if err := os.MkdirAll(parent, 0o711); err != nil {
		return err
	}
	if err := os.Chmod(parent, 0o711); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if err := os.Chmod(dir, 0o700); err != nil {
		return err
	}
	if os.Geteuid() != 0 {
		return nil
	}
	return os.Lchown(dir, int(uid), int(gid))
}

// Container is the directory of a named container that a step uses.
type Container struct {
	// Dir exists until Close. It is empty if the container is new.
	Dir   string
	inUse *os.File
	setup *os.File
}

// Open marks a container as in use, and waits until no other step sets it up. The caller calls EndSetup, and later Close.
func Open(userDir, name string) (*Container, error) {
	if name == "" || strings.HasPrefix(name, ".") || strings.Contains(name, "/") {
		return nil, fmt.Errorf("%q is not a container name: it must not be empty, begin with a dot or contain a slash", name)
	}
	c := &Container{Dir: filepath.Join(userDir, name)}
	if err := c.markInUse(userDir); err != nil {
		return nil, fmt.Errorf("opening the container %s: %w", name, err)
	}
	var err error
	if c.setup, err = openLocked(filepath.Join(c.Dir, "setup.lock"), os.O_RDWR|os.O_CREATE, unix.LOCK_EX); err != nil {
		c.Close()
		return nil, fmt.Errorf("locking the container %s: %w", name, err)
	}
	return c, nil
}

// markInUse holds the lock of the user's directory, so that the container is not removed between its creation and its lock.
func (c *Container) markInUse(userDir string) error {
	listing, err := openLocked(userDir, os.O_RDONLY, unix.LOCK_EX)
	if err != nil {
		return err
	}
	defer listing.Close()
	if err := os.Mkdir(c.Dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	c.inUse, err = openLocked(c.Dir, os.O_RDONLY, unix.LOCK_SH)
	c.touch()
	return err
}

// EndSetup lets other steps join the container.
func (c *Container) EndSetup() { _ = c.setup.Close() }

// Close ends the step's use of the container.
func (c *Container) Close() {
	c.touch()
	_ = c.setup.Close()
	_ = c.inUse.Close()
}

// Discard closes a container that could not be created, and removes it unless another step has opened it.
func (c *Container) Discard() error {
	c.Close()
	return removeIdle(filepath.Dir(c.Dir), unix.LOCK_EX, func(_ int, entry fs.FileInfo) bool {
		return entry.Name() == filepath.Base(c.Dir)
	})
}

// touch records the time of the last use. If that fails, the container only expires sooner.
func (c *Container) touch() {
	now := time.Now()
	_ = os.Chtimes(c.Dir, now, now)
}

func openLocked(path string, flags, how int) (*os.File, error) {
	file, err := os.OpenFile(path, flags, 0o600)
	if err != nil {
		return nil, err
	}
	if err := filelock.Lock(file, how); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}
