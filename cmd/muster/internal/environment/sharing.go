package environment

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

const (
	aclAttribute = "system.posix_acl_access"
	// maxACLBytes is the kernel's limit for an extended attribute.
	maxACLBytes = 64 << 10
)

// share opens a new file or directory to the admins who may write its parent directory, and to no other user.
// It does what the file system allows; the creator can work in any case.
func share(file *os.File) {
	parentPath := filepath.Dir(file.Name())
	var parent unix.Stat_t
	info, err := file.Stat()
	// In a sticky directory, such as /tmp, the right to write gives no right over the entries of others.
	if err != nil || unix.Stat(parentPath, &parent) != nil || parent.Mode&unix.S_ISVTX != 0 {
		return
	}
	_ = file.Chown(int(parent.Uid), -1) // Only root may.
	var granted fs.FileMode
	if parent.Mode&unix.S_IWGRP != 0 && file.Chown(-1, int(parent.Gid)) == nil && copyACL(parentPath, file) == nil {
		granted |= 0o070
	}
	if parent.Mode&0o022 == 0o022 {
		granted |= 0o077
	}
	if !info.IsDir() {
		granted &^= 0o111
	}
	_ = file.Chmod(info.Mode() | granted)
}

// copyACL copies a directory's ACL, if it has one. Its group bits then are only a mask, and say nothing about its group.
func copyACL(dir string, to *os.File) error {
	acl := make([]byte, maxACLBytes)
	size, err := unix.Getxattr(dir, aclAttribute, acl)
	if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ENOTSUP) {
		return nil
	}
	if err != nil {
		return err
	}
	return unix.Fsetxattr(int(to.Fd()), aclAttribute, acl[:size], 0)
}

// shareDir is share for a directory that has just been created.
func shareDir(path string) {
	if dir, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0); err == nil {
		defer dir.Close()
		share(dir)
	}
}

// openShared opens a file for writing, and shares it if it is new.
func openShared(path string) (*os.File, error) {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return os.OpenFile(path, os.O_RDWR, 0)
	}
	if err == nil {
		share(file)
	}
	return file, err
}
