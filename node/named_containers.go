package node

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"google.golang.org/protobuf/proto"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"

	"github.com/muster-hpc/muster/node/run/container/named"
	"github.com/muster-hpc/muster/ops/wake"
)

// maxImageRecordBytes bounds what the agent reads of a user's file. A record is mostly the environment of an image.
const maxImageRecordBytes = 1 << 20

// expiryInterval is how often idle named containers are looked for. They last for days.
const expiryInterval = time.Hour

// makeNamedDir returns the directory in which an order's step finds its named containers.
func (a *Agent) makeNamedDir(order *nodev1.DesiredAttempt, who account) (string, error) {
	ofUsers, ofJobs := named.Roots(a.cfg.Dir)
	if !a.cfg.Containers.EndWithJob {
		return named.UserDir(ofUsers, who.uid, who.gid)
	}
	dir := named.JobDir(ofJobs, order.GetJob().GetId(), order.GetFence())
	return dir, named.MakeUserDir(dir, who.uid, who.gid)
}

// expireNamedContainers removes idle named containers until ctx ends.
func (a *Agent) expireNamedContainers(ctx context.Context) {
	ofUsers, _ := named.Roots(a.cfg.Dir)
	for wake.Sleep(ctx, expiryInterval) {
		if err := named.Expire(ofUsers, time.Now()); err != nil {
			a.log.Warn("idle named containers could not be removed", "err", err)
		}
	}
}

// sweepJobContainers removes the named containers of attempts that are over, until ctx ends. They may be large, so no report waits
// for that. The first round finds what a crash, a reboot or another setting has left.
func (a *Agent) sweepJobContainers(ctx context.Context) {
	_, ofJobs := named.Roots(a.cfg.Dir)
	for {
		if err := a.removeJobContainers(ofJobs); err != nil {
			a.log.Warn("the named containers of a finished job could not be removed", "err", err)
		}
		if !wake.SleepOrWake(ctx, expiryInterval, a.attemptReaped) {
			return
		}
	}
}

func (a *Agent) removeJobContainers(root string) error {
	// The listing comes first: an attempt is known before it has a directory.
	entries, err := os.ReadDir(root)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	live := a.liveJobDirs(root)
	for _, entry := range entries {
		if !live[filepath.Join(root, entry.Name())] {
			err = errors.Join(err, named.RemoveTree(root, entry.Name()))
		}
	}
	return err
}

// liveJobDirs returns the directories of the attempts that may still have processes.
func (a *Agent) liveJobDirs(root string) map[string]bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	live := map[string]bool{}
	for key, at := range a.openAttempts() {
		if !at.record.GetReaped() && !a.ofEarlierBoot(at) {
			live[named.JobDir(root, key.job, at.record.GetFence())] = true
		}
	}
	return live
}

// canReuseContainer reports whether a plan names a container that exists on this node, and whose image has not left the cache.
func (a *Agent) canReuseContainer(plan *supervisorv1.ContainerPlan) bool {
	if plan.GetNamedDir() == "" {
		return false
	}
	imageRoot := readRecordedRoot(plan.GetNamedDir(), plan.GetOptions().GetName())
	if imageRoot == "" {
		return false
	}
	inCache, err := filepath.Rel(a.cfg.Containers.CacheDir, imageRoot)
	if err != nil || !filepath.IsLocal(inCache) { // A directory that is used in place; muster-container opens it as the user.
		return true
	}
	cache, err := os.OpenRoot(a.cfg.Containers.CacheDir)
	if err != nil {
		return false
	}
	defer cache.Close()
	_, err = cache.Lstat(inCache)
	return err == nil
}

// readRecordedRoot returns the root of a named container's image; empty if there is no such container. The files are the user's, so
// no link leads out of userDir, and only a regular file is read.
func readRecordedRoot(userDir, name string) string {
	dir, err := os.OpenRoot(userDir)
	if err != nil {
		return ""
	}
	defer dir.Close()
	file, err := dir.OpenFile(filepath.Join(name, named.ImageFile), os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return ""
	}
	defer file.Close()
	if info, err := file.Stat(); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	data, err := io.ReadAll(io.LimitReader(file, maxImageRecordBytes))
	image := new(supervisorv1.ContainerImage)
	if err != nil || proto.Unmarshal(data, image) != nil {
		return ""
	}
	return image.GetRoot()
}
