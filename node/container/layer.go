package container

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run/container/named"
)

// Directories of a layer.
const (
	upperDir = "upper"
	workDir  = "work"
	rootDir  = "root"
)

// layer is the top of a container's overlay, which takes its mount points and its changes.
type layer struct {
	dir string
	// lower are the directories below it; the last is the image.
	lower []string
	// isNew is set if no container has used these directories yet, apart from the image.
	isNew bool
}

func (l layer) root() string  { return filepath.Join(l.dir, rootDir) }
func (l layer) upper() string { return filepath.Join(l.dir, upperDir) }

// prepare makes the layer ready to be mounted. A new one gets the user's account.
func (l layer) prepare(mounts []specs.Mount, user account) error {
	// The kernel refuses the work directory of an earlier volatile mount.
	if err := named.RemoveTree(l.dir, workDir); err != nil {
		return err
	}
	for _, name := range []string{upperDir, workDir, rootDir} {
		if err := makeDir(filepath.Join(l.dir, name), 0o755); err != nil {
			return err
		}
	}
	if !l.isNew {
		return nil
	}
	image, err := os.Open(l.lower[len(l.lower)-1])
	if err != nil {
		return err
	}
	defer image.Close()
	// The user can neither write to nor copy up the directories of an image that belongs to somebody else.
	for _, mount := range mounts {
		if _, err := l.copyUpDirs(image, filepath.Dir(mount.Destination)); err != nil {
			return err
		}
	}
	return l.addAccount(image, user)
}

// copyUpDirs gives the layer its own copy of the directories on a path, as far as the image has them, and returns the deepest.
func (l layer) copyUpDirs(image *os.File, path string) (string, error) {
	dir, err := openInRoot(image, path, unix.O_PATH|unix.O_DIRECTORY)
	for err != nil && path != "/" {
		path = filepath.Dir(path)
		dir, err = openInRoot(image, path, unix.O_PATH|unix.O_DIRECTORY)
	}
	if err != nil {
		return "", err
	}
	defer dir.Close()
	source, rootErr := os.Readlink(descriptorPath(image))
	resolved, err := os.Readlink(descriptorPath(dir))
	if err := errors.Join(rootErr, err); err != nil {
		return "", err
	}
	relative, err := filepath.Rel(source, resolved)
	if err != nil || !filepath.IsLocal(relative) {
		return "", fmt.Errorf("%s was moved out of the image", path)
	}
	copied := l.upper()
	for name := range strings.SplitSeq(relative, "/") {
		source, copied = filepath.Join(source, name), filepath.Join(copied, name)
		info, err := os.Lstat(source)
		if err != nil {
			return "", err
		}
		if err := makeDir(copied, info.Mode()|0o700); err != nil {
			return "", err
		}
	}
	return copied, nil
}

// makeDir creates a directory with a mode that the job's umask does not change. It leaves an existing one alone.
func makeDir(path string, mode fs.FileMode) error {
	err := os.Mkdir(path, 0o700)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return os.Chmod(path, mode)
}

// openInRoot opens a path as a process whose root directory is root would.
func openInRoot(root *os.File, path string, flags uint64) (*os.File, error) {
	// The kernel answers EAGAIN if anything on the node was mounted or renamed while it resolved "..".
	const tries = 32
	how := &unix.OpenHow{Flags: flags | unix.O_CLOEXEC, Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_MAGICLINKS}
	for try := 1; ; try++ {
		fd, err := unix.Openat2(int(root.Fd()), path, how)
		if err == nil {
			return os.NewFile(uintptr(fd), path), nil
		}
		isTemporary := errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EINTR)
		if !isTemporary || try == tries {
			return nil, &fs.PathError{Op: "open", Path: path, Err: err}
		}
	}
}

func descriptorPath(file *os.File) string { return fmt.Sprintf("/proc/self/fd/%d", file.Fd()) }

// mountOrder is the argument of Mount.
type mountOrder struct {
	Dir   string   `json:"dir"`
	Lower []string `json:"lower"`
	// Runtime is the command to execute afterwards.
	Runtime []string `json:"runtime"`
}

// optionEscaper protects the separators of overlayfs's options.
var optionEscaper = strings.NewReplacer(`\`, `\\`, ",", `\,`, ":", `\:`)

// Mount mounts the overlay of a layer and executes the OCI runtime. It runs as root of a new user namespace.
func Mount(args []string) error {
	var order mountOrder
	if err := decodeOrder(args, &order); err != nil {
		return err
	}
	if err := (layer{dir: order.Dir, lower: order.Lower}).mount(); err != nil {
		return explainDenial(fmt.Errorf("mounting the image as an overlay: %w", err),
			"that needs Linux 5.12 or later, an image directory without mounts below it, and "+order.Dir+" on a local file system")
	}
	unlockWorkDir(filepath.Join(order.Dir, workDir))
	unix.Umask(0o022) // for the mount points, which may be saved
	return syscall.Exec(order.Runtime[0], order.Runtime, os.Environ())
}

// mount mounts the overlay at the layer's root.
func (l layer) mount() error {
	var lower []string
	for _, dir := range l.lower {
		lower = append(lower, optionEscaper.Replace(dir))
	}
	dir := optionEscaper.Replace(l.dir)
	// Without "volatile", the end of each container would flush the whole file system of the layer.
	options := fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%s,userxattr,volatile",
		strings.Join(lower, ":"), filepath.Join(dir, upperDir), filepath.Join(dir, workDir))
	return unix.Mount("overlay", l.root(), "overlay", 0, options)
}

// unlockWorkDir lets the user remove a layer with rm: the kernel creates the directories below its work directory with mode 0.
// The container does not depend on it.
func unlockWorkDir(dir string) {
	_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() {
			return os.Chmod(path, 0o700)
		}
		return err
	})
}
