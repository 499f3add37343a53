package rootfs

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// safeMode drops setuid and setgid, and gives the owner what root would have in the container: reading files and changing directories.
func safeMode(mode fs.FileMode) fs.FileMode {
	if mode.IsDir() {
		return mode&(fs.ModePerm|fs.ModeSticky) | 0o700
	}
	return mode.Perm() | 0o400
}

// Normalize establishes the package's invariants in a root that another program may have unpacked, and returns the root's disk space.
func Normalize(dir string) (bytes int64, err error) {
	counted := map[uint64]bool{} // inodes that have several names
	uid, gid := os.Getuid(), os.Getgid()
	// WalkDir follows no link, and calls the function before it reads a directory.
	err = filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		stat := info.Sys().(*syscall.Stat_t)
		// For root, unsquashfs keeps the image's owners, which do not exist in a container with a single id.
		if hasOtherOwner := int(stat.Uid) != uid || int(stat.Gid) != gid; hasOtherOwner && uid == 0 {
			if err := os.Lchown(name, uid, gid); err != nil {
				return err
			}
		}
		if !counted[stat.Ino] {
			bytes += stat.Blocks * 512
			if stat.Nlink > 1 && !info.IsDir() {
				counted[stat.Ino] = true
			}
		}
		mode := info.Mode()
		switch {
		case mode.Type() == fs.ModeSymlink:
			return nil
		case !mode.IsDir() && !mode.IsRegular():
			return os.Remove(name)
		case mode&^fs.ModeType != safeMode(mode):
			return os.Chmod(name, safeMode(mode))
		default:
			return nil
		}
	})
	return bytes, err
}
