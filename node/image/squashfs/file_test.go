package squashfs

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/muster-hpc/muster/node/image/imagespec"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func openFile(t *testing.T, path string) *File {
	t.Helper()
	file, err := Open(path)
	check(t, err)
	t.Cleanup(func() { file.Close() })
	return file
}

func TestFileIsReadOnceUntilItChanges(t *testing.T) {
	path, digestDir := filepath.Join(t.TempDir(), "image.sqsh"), t.TempDir()
	reads := 0
	digest := func() string {
		digest, err := openFile(t, path).rememberedDigest(t.Context(), digestDir, func(imagespec.Progress) { reads++ })
		check(t, err)
		return digest
	}
	check(t, os.WriteFile(path, []byte(magic+"one"), 0o600))
	first := digest()
	if again := digest(); again != first || reads != 1 {
		t.Errorf("got %s and %s with %d reads", first, again, reads)
	}
	stale := openFile(t, path)
	check(t, os.WriteFile(path, []byte(magic+"another"), 0o600))
	if digest() == first {
		t.Error("the digest did not change with the file")
	}
	if _, err := stale.hash(t.Context(), func(imagespec.Progress) {}); err == nil {
		t.Error("a file that changed while it was open got a digest")
	}
}

func TestOtherFilesAreRefusedWithoutWaiting(t *testing.T) {
	dir := t.TempDir()
	check(t, syscall.Mkfifo(filepath.Join(dir, "pipe"), 0o600))
	check(t, os.WriteFile(filepath.Join(dir, "text"), []byte("not an image"), 0o600))
	for _, name := range []string{"pipe", "text", "."} {
		if _, err := Open(filepath.Join(dir, name)); err == nil || !strings.Contains(err.Error(), "not in squashfs format") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestConfinedProgramWritesOnlyInItsDirectory(t *testing.T) {
	if landlockVersion() < minLandlockVersion {
		t.Skip("needs Landlock")
	}
	inside, outside := t.TempDir(), t.TempDir()
	var output bytes.Buffer
	command := exec.Command("/bin/sh", "-c", `cd "$1"; mkdir d; echo >a; ln a d/b; ln -s "$2" link; echo >link/escaped`, "sh", inside, outside)
	command.Stdout, command.Stderr = &output, &output
	check(t, startConfined(command, inside))
	_ = command.Wait() // The last command fails.
	if _, err := os.Stat(filepath.Join(inside, "d", "b")); err != nil {
		t.Errorf("%v\n%s", err, &output)
	}
	if _, err := os.Stat(filepath.Join(outside, "escaped")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the program wrote outside its directory: %v", err)
	}
	check(t, os.WriteFile(filepath.Join(outside, "parent"), nil, 0o600))
}

func TestOnlyFixedVersionsOfUnsquashfsAreTrusted(t *testing.T) {
	for version, want := range map[string]bool{"4.5.1 (2022/03/17)": true, "4.6 (2023/03/17)": true, "4.5 (2021/07/22)": false, "4.4-git.1": false, "": false} {
		if checksFileNames("unsquashfs version "+version) != want {
			t.Errorf("version %q: want %t", version, want)
		}
	}
}

func TestProgramThatWritesBeyondItsSpaceIsKilled(t *testing.T) {
	if _, err := writtenBytes(os.Getpid()); err != nil {
		t.Skip("needs a kernel that counts writes")
	}
	errFull := errors.New("full")
	command := exec.CommandContext(t.Context(), "yes")
	check(t, command.Start())
	err := watchWrites(command, func(written int64) error {
		return whileStopped(command.Process, func() error {
			if written > 1<<20 {
				return errFull
			}
			return nil
		})
	})
	if !errors.Is(err, errFull) || command.ProcessState == nil {
		t.Errorf("got %v, process state %v", err, command.ProcessState)
	}
}
