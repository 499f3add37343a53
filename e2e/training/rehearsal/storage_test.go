//go:build integration

package rehearsal

import (
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// storageDelay is the round trip to a busy file server.
const storageDelay = 2 * time.Millisecond

// mountSlowStorage returns a mount point that every user may write to, and the directory behind it. Only hosts that boot
// afterwards see the mount.
func mountSlowStorage(t *testing.T) (mountPoint, backing string) {
	mountPoint, err := os.MkdirTemp("", "muster-storage-") // t.TempDir is closed to other users.
	fatal.On(t, err)
	backing = t.TempDir()
	fatal.On(t, os.Chmod(backing, 0o777))
	root, err := fs.NewLoopbackRoot(backing)
	fatal.On(t, err)
	cached := 100 * time.Millisecond // It lasts from a lookup to the call that has caused it.
	files := slowStorage{fs.NewNodeFS(root, &fs.Options{EntryTimeout: &cached, AttrTimeout: &cached})}
	server, err := fuse.NewServer(files, mountPoint, &fuse.MountOptions{
		DirectMountStrict: true, AllowOther: true, Options: []string{"default_permissions"},
		DisableReadDirPlus: true, DisableXAttrs: true, DisabledCapabilities: fuse.CAP_PASSTHROUGH,
	})
	fatal.On(t, err)
	go server.Serve()
	t.Cleanup(func() {
		fatal.On(t, syscall.Unmount(mountPoint, syscall.MNT_DETACH))
		fatal.On(t, os.Remove(mountPoint))
	})
	fatal.On(t, server.WaitMount())
	return mountPoint, backing
}

// slowStorage delays the operations that a client of a file server cannot answer by itself.
type slowStorage struct{ fuse.RawFileSystem }

type interrupt = <-chan struct{}

func (s slowStorage) delayed() fuse.RawFileSystem {
	time.Sleep(storageDelay)
	return s.RawFileSystem
}

func (s slowStorage) Lookup(i interrupt, in *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	return s.delayed().Lookup(i, in, name, out)
}

func (s slowStorage) GetAttr(i interrupt, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	return s.delayed().GetAttr(i, in, out)
}

func (s slowStorage) ReadDir(i interrupt, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	return s.delayed().ReadDir(i, in, out)
}

func (s slowStorage) Create(i interrupt, in *fuse.CreateIn, name string, out *fuse.CreateOut) fuse.Status {
	return s.delayed().Create(i, in, name, out)
}

func (s slowStorage) Open(i interrupt, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	return s.delayed().Open(i, in, out)
}

func (s slowStorage) Read(i interrupt, in *fuse.ReadIn, into []byte) (fuse.ReadResult, fuse.Status) {
	return s.delayed().Read(i, in, into)
}

func (s slowStorage) Write(i interrupt, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	return s.delayed().Write(i, in, data)
}

func (s slowStorage) Rename(i interrupt, in *fuse.RenameIn, from, to string) fuse.Status {
	return s.delayed().Rename(i, in, from, to)
}

func (s slowStorage) Unlink(i interrupt, in *fuse.InHeader, name string) fuse.Status {
	return s.delayed().Unlink(i, in, name)
}

// Fsync only waits. The server never loses power, and thousands of real syncs would slow the controllers' disks.
func (s slowStorage) Fsync(interrupt, *fuse.FsyncIn) fuse.Status {
	time.Sleep(storageDelay)
	return fuse.OK
}
