package store

import (
	"path/filepath"

	"golang.org/x/sys/unix"
)

// An NFS client answers stat from its cache, by default for up to a minute. It also remembers that a name does not exist until it sees
// the directory change. A checkpoint that another node has just finished would seem torn or missing.

// revalidate makes the kernel ask the server for a file's attributes. Errors show in the access that follows. Tests replace it and isNFS.
var revalidate = func(path string) {
	_ = unix.Statx(unix.AT_FDCWD, path, unix.AT_STATX_FORCE_SYNC, unix.STATX_BASIC_STATS, new(unix.Statx_t))
}

var isNFS = func(path string) bool {
	var stat unix.Statfs_t
	return unix.Statfs(path, &stat) == nil && stat.Type == unix.NFS_SUPER_MAGIC
}

// revalidatePath revalidates every directory on the way to a path, from the top, and then the path.
func revalidatePath(path string) {
	if parent := filepath.Dir(path); parent != path {
		revalidatePath(parent)
	}
	revalidate(path)
	hasAdvanced.Store(true)
}
