package joblog

import (
	"io/fs"
	"os"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"
)

// pin keeps hold of a file in a container or a private /tmp, so that its last lines can be read after its writer has
// exited. The handle gives no access: the file is opened through it with the user's rights.
type pin struct {
	mu         sync.Mutex
	handle     *os.File
	isReleased bool
}

// take returns the handle, which the caller must put back.
func (p *pin) take(n *finding) (*os.File, error) {
	p.mu.Lock()
	handle := p.handle
	p.handle = nil
	p.mu.Unlock()
	if handle != nil {
		return handle, nil
	}
	for _, d := range n.writers {
		if d.isOpen() {
			return d.openHandle()
		}
	}
	return nil, fs.ErrNotExist
}

func (p *pin) putBack(handle *os.File) {
	// On NFS and FUSE, a file that is held would keep the job from removing its directory.
	var system unix.Statfs_t
	err := unix.Fstatfs(int(handle.Fd()), &system)
	mayHold := err == nil && system.Type != unix.NFS_SUPER_MAGIC && system.Type != unix.FUSE_SUPER_MAGIC
	p.mu.Lock()
	defer p.mu.Unlock()
	if mayHold && !p.isReleased {
		p.handle = handle
	} else {
		_ = handle.Close()
	}
}

func (p *pin) release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.handle != nil {
		_ = p.handle.Close()
	}
	p.handle, p.isReleased = nil, true
}

func pathOfHandle(handle *os.File) string { return "/proc/self/fd/" + strconv.Itoa(int(handle.Fd())) }
