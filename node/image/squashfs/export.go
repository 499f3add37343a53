package squashfs

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/muster-hpc/muster/ops/host/subprocess"
)

// Export writes the directory root as a squashfs file that enroot can use too. An existing file is replaced only by a complete one.
func Export(ctx context.Context, root, destination string) error {
	if err := export(ctx, root, destination); err != nil {
		return fmt.Errorf("save the container to %s: %w", destination, err)
	}
	return nil
}

func export(ctx context.Context, root, destination string) error {
	program, err := findProgram("mksquashfs")
	if err != nil {
		return err
	}
	// mksquashfs would take a relative name that begins with "-" for an option.
	if root, err = filepath.Abs(root); err != nil {
		return err
	}
	if destination, err = filepath.Abs(destination); err != nil {
		return err
	}
	file, err := createTemporary(destination)
	if err != nil {
		return err
	}
	temporary := file.Name()
	defer os.Remove(temporary)
	defer file.Close()

	messages := &subprocess.Head{Limit: maxOutputBytes}
	// The default cache is a quarter of the node's memory, which the job may not have.
	command := exec.CommandContext(ctx, program, root, temporary, "-noappend", "-all-root", "-no-xattrs", "-no-progress", "-exit-on-error", "-mem", "128M")
	command.Stderr = messages
	if err := command.Run(); err != nil {
		return fmt.Errorf("mksquashfs: %w: %.500q", err, strings.TrimSpace(messages.String()))
	}
	if err := file.Sync(); err != nil {
		return err
	}
	return os.Rename(temporary, destination)
}

// CheckExport returns why Export would fail for a destination, as far as that can be known beforehand.
func CheckExport(destination string) error {
	if _, err := findProgram("mksquashfs"); err != nil {
		return err
	}
	info, err := os.Stat(destination)
	if err == nil && info.IsDir() {
		return errors.New("it is a directory; give the name of a file")
	}
	if errors.Is(err, syscall.ENAMETOOLONG) {
		return syscall.ENAMETOOLONG
	}
	file, err := createTemporary(destination)
	if err != nil {
		return fmt.Errorf("no file can be created in %s: %w; choose a writable directory that exists on the node",
			filepath.Dir(destination), errors.Unwrap(err))
	}
	return errors.Join(file.Close(), os.Remove(file.Name()))
}

func createTemporary(destination string) (*os.File, error) {
	return os.OpenFile(filepath.Join(filepath.Dir(destination), ".saving-"+rand.Text()), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
}
