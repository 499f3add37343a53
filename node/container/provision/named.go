package provision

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

	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"

	"github.com/muster-hpc/muster/node/run/container/named"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// maxImageRecordBytes bounds what the agent reads of a user's file. A record is mostly the environment of an image.
const maxImageRecordBytes = 1 << 20

// expiryInterval is how often idle named containers are looked for. They last for days.
const expiryInterval = time.Hour

// makeNamedDir returns the directory in which a step finds its named containers.
func (m *Manager) makeNamedDir(s Step) (string, error) {
	ofUsers, ofJobs := named.Roots(m.cfg.Dir)
	if !m.cfg.Setup.EndWithJob {
		return named.UserDir(ofUsers, s.User.UID, s.User.GID)
	}
	dir := named.JobDir(ofJobs, s.Order.GetJob().GetId(), s.Order.GetFence())
	return dir, named.MakeUserDir(dir, s.User.UID, s.User.GID)
}

// ExpireNamed removes idle named containers until ctx ends.
func (m *Manager) ExpireNamed(ctx context.Context) {
	ofUsers, _ := named.Roots(m.cfg.Dir)
	for wake.Sleep(ctx, expiryInterval) {
		if err := named.Expire(ofUsers, time.Now()); err != nil {
			m.cfg.Log.Warn("idle named containers could not be removed", "err", err)
		}
	}
}

// SweepJobs removes the named containers of attempts that are over, until ctx ends. They may be large, so no report waits
// for that. The first round finds what a crash, a reboot or another setting has left.
func (m *Manager) SweepJobs(ctx context.Context) {
	_, ofJobs := named.Roots(m.cfg.Dir)
	for {
		if err := m.removeJobContainers(ofJobs); err != nil {
			m.cfg.Log.Warn("the named containers of a finished job could not be removed", "err", err)
		}
		if !wake.SleepOrWake(ctx, expiryInterval, m.attemptReaped) {
			return
		}
	}
}

func (m *Manager) removeJobContainers(root string) error {
	// The listing comes first: an attempt is known before it has a directory.
	entries, err := os.ReadDir(root)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	live := map[string]bool{}
	m.cfg.VisitLive(func(job uint32, fence *apiv1.Fence) { live[named.JobDir(root, job, fence)] = true })
	for _, entry := range entries {
		if !live[filepath.Join(root, entry.Name())] {
			err = errors.Join(err, named.RemoveTree(root, entry.Name()))
		}
	}
	return err
}

// canReuseContainer reports whether a plan names a container that exists on this node, and whose image has not left the cache.
func (m *Manager) canReuseContainer(plan *supervisorv1.ContainerPlan) bool {
	if plan.GetNamedDir() == "" {
		return false
	}
	imageRoot := readRecordedRoot(plan.GetNamedDir(), plan.GetOptions().GetName())
	if imageRoot == "" {
		return false
	}
	inCache, err := filepath.Rel(m.cfg.Setup.CacheDir, imageRoot)
	if err != nil || !filepath.IsLocal(inCache) { // A directory that is used in place; muster-container opens it as the user.
		return true
	}
	cache, err := os.OpenRoot(m.cfg.Setup.CacheDir)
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
