//go:build integration

package squashfs

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/muster-hpc/muster/node/image/imagespec"
	"github.com/muster-hpc/muster/node/image/rootfs"
)

func needTools(t *testing.T) {
	if _, err := findProgram("mksquashfs"); err != nil {
		t.Skip("needs squashfs-tools; .ci/install-containers installs it")
	}
}

func unpack(t *testing.T, image, root string, limit int64) error {
	return openFile(t, image).Unpack(t.Context(), root, func(total int64) error {
		if total > limit {
			return imagespec.Failf(imagespec.CauseCacheFull, "full")
		}
		return nil
	}, func(imagespec.Progress) {})
}

func TestExportedRootUnpacksWithinItsSpaceAndWithoutPrivilege(t *testing.T) {
	needTools(t)
	source, dir := t.TempDir(), t.TempDir()
	content := bytes.Repeat([]byte("x"), 1<<20)
	check(t, os.WriteFile(filepath.Join(source, "program"), content, 0o755))
	check(t, os.Chmod(filepath.Join(source, "program"), 0o755|os.ModeSetuid))
	for i := range 20 {
		check(t, os.Link(filepath.Join(source, "program"), filepath.Join(source, fmt.Sprint("link", i))))
	}
	image, root := filepath.Join(dir, "image.sqsh"), filepath.Join(t.TempDir(), "root")
	check(t, os.WriteFile(image, []byte("older"), 0o644))
	check(t, Export(t.Context(), source, image))
	if Export(t.Context(), filepath.Join(source, "missing"), image) == nil {
		t.Error("a missing root was saved")
	}
	if files, _ := os.ReadDir(dir); len(files) != 1 {
		t.Errorf("saving left %v", files)
	}

	if failure, ok := errors.AsType[*imagespec.Failure](unpack(t, image, root, 512<<10)); !ok || failure.Cause != imagespec.CauseCacheFull {
		t.Fatalf("an image larger than its space: %v", failure)
	}
	if _, err := os.Stat(root); err == nil {
		t.Error("files were written without space")
	}
	check(t, unpack(t, image, root, 2<<20))
	used, err := rootfs.Normalize(root)
	check(t, err)
	info, err := os.Stat(filepath.Join(root, "link7"))
	check(t, err)
	if info.Mode() != 0o755 || info.Size() != 1<<20 || used > 2<<20 {
		t.Errorf("mode %v, size %d, %d bytes used", info.Mode(), info.Size(), used)
	}
}

// The names of an uncompressed image are edited into ones that mksquashfs would never write.
func TestCraftedNamesDoNotEscapeTheRoot(t *testing.T) {
	needTools(t)
	for _, edit := range [][2]string{{"twin-2", "twin-1"}, {"zzzzzzzzzzzzzzzzzz", "../../outside/file"}} {
		source, parent := t.TempDir(), t.TempDir()
		outside, destination := filepath.Join(parent, "outside"), filepath.Join(parent, "destination")
		for _, dir := range []string{outside, destination, filepath.Join(source, "twin-2")} {
			check(t, os.Mkdir(dir, 0o755))
		}
		check(t, os.Symlink(outside, filepath.Join(source, "twin-1")))
		check(t, os.WriteFile(filepath.Join(source, "twin-2", "file"), nil, 0o644))
		check(t, os.WriteFile(filepath.Join(source, "zzzzzzzzzzzzzzzzzz"), nil, 0o644))
		image := filepath.Join(parent, "image.sqsh")
		check(t, exec.Command("mksquashfs", source, image, "-noI", "-no-progress", "-mem", "64M").Run())
		content, err := os.ReadFile(image)
		check(t, err)
		check(t, os.WriteFile(image, bytes.Replace(content, []byte(edit[0]), []byte(edit[1]), 1), 0o644))

		err = unpack(t, image, filepath.Join(destination, "root"), 1<<30)
		if failure, ok := errors.AsType[*imagespec.Failure](err); !ok || failure.Cause != imagespec.CauseInvalid {
			t.Errorf("%s: got %v", edit[1], err)
		}
		if escaped, _ := os.ReadDir(outside); len(escaped) > 0 {
			t.Errorf("%s: %v escaped", edit[1], escaped)
		}
	}
}
