package compilecache

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	"github.com/gofrs/flock"
	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/internal/localsets"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/node/run/container/taskenv"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// Caches are the compile caches of one node's jobs. They are safe for concurrent use.
type Caches struct {
	*localsets.Directories
	root string
	// repairing has a lock for each job modulo its length. It makes a job's other steps wait for the repair.
	repairing [64]sync.Mutex
}

// Open finds the caches that earlier agents have left. A reboot discards them, because they were never synced to disk.
func Open(agentDir string, wasRebooted bool, log *slog.Logger) *Caches {
	root := filepath.Join(agentDir, taskenv.CompileCaches)
	return &Caches{Directories: localsets.OpenDirectories(root, wasRebooted, log), root: root}
}

// AddToPlan gives a step its job's cache, if the job may restart and the step's /tmp would not survive that.
// The step can run in spite of an error.
func (c *Caches) AddToPlan(plan *supervisorv1.StepPlan, order *nodev1.DesiredAttempt) error {
	job := order.GetJob()
	mayRestart := job.GetSpec().GetRequeue() || job.GetSpec().GetAutomaticRecovery()
	losesTmp := plan.GetPrivateTmp() != "" || len(plan.GetContainers()) > 0
	if !mayRestart || !losesTmp || len(plan.GetTasks()) == 0 {
		return nil
	}
	if err := c.makeRoot(); err != nil {
		return err
	}
	if err := c.Create(job.GetId(), rights.User{UID: plan.GetUid(), GID: plan.GetGid()}); err != nil {
		return err
	}
	lock := &c.repairing[int(job.GetId())%len(c.repairing)]
	lock.Lock()
	defer lock.Unlock()
	dir := c.Dir(job.GetId())
	if err := repair(dir, order); err != nil {
		return fmt.Errorf("repair %s: %w", dir, err)
	}
	for _, container := range plan.GetContainers() {
		container.WritableDirs = append(container.WritableDirs, dir)
	}
	return linkFromPrivateTmp(plan, dir)
}

func (c *Caches) makeRoot() error {
	var stat unix.Statfs_t
	if err := errors.Join(os.MkdirAll(c.root, 0o711), os.Chmod(c.root, 0o711), unix.Statfs(c.root, &stat)); err != nil {
		return err
	}
	if stat.Flags&unix.ST_NOEXEC != 0 {
		return fmt.Errorf("%s is mounted with noexec, so compiled code could not be loaded from it", c.root)
	}
	return nil
}

// linkFromPrivateTmp leaves in place whatever an earlier step has put at Inductor's default path.
func linkFromPrivateTmp(plan *supervisorv1.StepPlan, dir string) error {
	path := taskenv.Parse(plan.GetTasks()[0].GetEnv()).InductorDir()
	if plan.GetPrivateTmp() == "" || path == "" {
		return nil
	}
	link := filepath.Join(plan.GetPrivateTmp(), filepath.Base(path))
	if err := os.Symlink(dir, link); errors.Is(err, fs.ErrExist) {
		return nil
	} else if err != nil {
		return err
	}
	return os.Lchown(link, int(plan.GetUid()), int(plan.GetGid())) // A script may want to remove it.
}

// IsMounted reports whether a running container has locked a job's cache.
func (c *Caches) IsMounted(job uint32) bool {
	lock := flock.New(c.Dir(job), flock.SetFlag(os.O_RDONLY))
	defer lock.Close()
	isFree, err := lock.TryLock()
	return err == nil && !isFree
}
