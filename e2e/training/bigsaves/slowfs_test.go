//go:build integration

package bigsaves

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// slowFS shows a backing directory. Each operation waits as for a file server, and next to nothing is cached.
type slowFS struct {
	backing, mountPoint string
	delay               time.Duration
	// twins has, by name, the entries of the root that show the files of another directory. Millions of files would take too
	// long to create. It does not change after the mount.
	twins map[string]string

	operations atomic.Int64
	mu         sync.Mutex
	// peakKiB is the most memory that a process has had while it used the file system.
	peakKiB int
}

func (s *slowFS) mount(t *testing.T) {
	cached := 100 * time.Millisecond // It lasts from a lookup to the stat that has caused it.
	server, err := fs.Mount(s.mountPoint, &node{all: s}, &fs.Options{
		EntryTimeout: new(time.Duration), AttrTimeout: &cached,
		MountOptions: fuse.MountOptions{DirectMountStrict: true, DisableReadDirPlus: true, DisableXAttrs: true},
	})
	if err != nil {
		t.Skipf("needs root and /dev/fuse: %v", err)
	}
	t.Cleanup(func() {
		if server.Unmount() != nil {
			_ = syscall.Unmount(s.mountPoint, syscall.MNT_DETACH) // An agent may still be scanning.
		}
	})
}

var peakLine = regexp.MustCompile(`VmHWM:\s*(\d+)`)

func (s *slowFS) serve(ctx context.Context) {
	if caller, isKnown := fuse.FromContext(ctx); s.operations.Add(1)%256 == 0 && isKnown {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", caller.Pid)) // It may have been killed.
		if match := peakLine.FindSubmatch(status); match != nil {
			kib, _ := strconv.Atoi(string(match[1]))
			s.mu.Lock()
			s.peakKiB = max(s.peakKiB, kib)
			s.mu.Unlock()
		}
	}
	time.Sleep(s.delay)
}

// takePeakMB returns the peak since its last call.
func (s *slowFS) takePeakMB() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	peak := s.peakKiB
	s.peakKiB = 0
	return peak >> 10
}

type node struct {
	fs.Inode
	all *slowFS
}

// locate returns where an entry of the node is stored. The name "." stands for the node's contents, and "" for the node itself.
func (n *node) locate(name string) string {
	inside := strings.Trim(n.Path(nil)+"/"+name, "/")
	if top, rest, isBelow := strings.Cut(inside, "/"); isBelow && n.all.twins[top] != "" {
		return filepath.Join(n.all.twins[top], rest)
	}
	return filepath.Join(n.all.backing, inside)
}

func stat(path string, out *fuse.Attr) syscall.Errno {
	var info syscall.Stat_t
	err := syscall.Lstat(path, &info)
	out.FromStat(&info)
	return fs.ToErrno(err)
}

func (n *node) Lookup(ctx context.Context, name string, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	n.all.serve(ctx)
	if errno := stat(n.locate(name), &out.Attr); errno != 0 {
		return nil, errno
	}
	if out.IsDir() { // No client asks again for each directory on the way to a file.
		out.SetEntryTimeout(time.Minute)
	}
	if known := n.GetChild(name); known != nil && known.IsDir() == out.IsDir() {
		return known, 0
	}
	return n.NewInode(ctx, &node{all: n.all}, fs.StableAttr{Mode: out.Mode & syscall.S_IFMT}), 0
}

func (n *node) Getattr(ctx context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	n.all.serve(ctx)
	return stat(n.locate(""), &out.Attr)
}

func (n *node) Readdir(ctx context.Context) (fs.DirStream, syscall.Errno) {
	const entriesPerAnswer = 128
	entries, err := os.ReadDir(n.locate("."))
	listing := make([]fuse.DirEntry, len(entries))
	for i, e := range entries {
		if listing[i] = (fuse.DirEntry{Name: e.Name(), Mode: syscall.S_IFREG}); e.IsDir() {
			listing[i].Mode = syscall.S_IFDIR
		}
	}
	for range 1 + len(entries)/entriesPerAnswer {
		n.all.serve(ctx)
	}
	return fs.NewListDirStream(listing), fs.ToErrno(err)
}

func (n *node) Open(ctx context.Context, _ uint32) (fs.FileHandle, uint32, syscall.Errno) {
	n.all.serve(ctx)
	return nil, 0, 0
}

func (n *node) Read(ctx context.Context, _ fs.FileHandle, into []byte, offset int64) (fuse.ReadResult, syscall.Errno) {
	n.all.serve(ctx)
	file, err := os.Open(n.locate(""))
	if err != nil {
		return nil, fs.ToErrno(err)
	}
	defer file.Close()
	read, _ := file.ReadAt(into, offset) // A read at the end is short.
	return fuse.ReadResultData(into[:read]), 0
}

func (n *node) Mkdir(ctx context.Context, name string, mode uint32, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	if err := syscall.Mkdir(n.locate(name), mode); err != nil {
		return nil, fs.ToErrno(err)
	}
	return n.Lookup(ctx, name, out)
}

func (n *node) Rename(ctx context.Context, name string, to fs.InodeEmbedder, newName string, _ uint32) syscall.Errno {
	n.all.serve(ctx)
	return fs.ToErrno(os.Rename(n.locate(name), to.(*node).locate(newName)))
}
