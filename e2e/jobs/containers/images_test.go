package containers

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/registry"
	"github.com/muster-hpc/muster/node/image/imagespec"
)

var withPath = imagespec.Config{Env: []string{"PATH=/usr/bin:/bin"}}

// markedRoot returns a small root whose file /mark has a text.
func markedRoot(t *testing.T, mark string) string {
	t.Helper()
	root := registry.BusyboxRoot(t)
	check(t, os.WriteFile(filepath.Join(root, "mark"), []byte(mark+"\n"), 0o644))
	return root
}

// pushMarked pushes a markedRoot, and returns its reference and digest.
func (s *site) pushMarked(t *testing.T, repositoryAndTag, mark string) (reference, digest string) {
	t.Helper()
	return s.reference(repositoryAndTag), s.registry.Push(t, repositoryAndTag, markedRoot(t, mark), withPath)
}

// squash packs a root into a file that every user can read. It does not compress, because tests have little processor time.
func (s *site) squash(t *testing.T, root, name string) string {
	t.Helper()
	path := filepath.Join(s.Dir, name)
	run(t, "mksquashfs", root, path, "-quiet", "-no-progress", "-all-root", "-noD", "-noF", "-no-duplicates")
	check(t, os.Chmod(path, 0o644))
	return path
}

// addFiles puts files of this machine into a root at the same paths. It replaces links by their targets.
func addFiles(t *testing.T, root string, paths ...string) {
	t.Helper()
	for _, path := range slices.Compact(slices.Sorted(slices.Values(paths))) {
		source, err := filepath.EvalSymlinks(path)
		check(t, err)
		target := filepath.Join(root, path)
		check(t, os.MkdirAll(filepath.Dir(target), 0o755))
		if os.Link(source, target) != nil { // on another file system
			run(t, "cp", source, target)
		}
	}
}

var loadedLibrary = regexp.MustCompile(`(?m)(/\S+) \(0x[0-9a-f]+\)$`)

// librariesOf returns the shared libraries that programs or libraries load, with the dynamic linker.
func librariesOf(files ...string) []string {
	out, _ := exec.Command("ldd", files...).Output() // It fails if one of the files is static.
	var libraries []string
	for _, match := range loadedLibrary.FindAllStringSubmatch(string(out), -1) {
		libraries = append(libraries, match[1])
	}
	return libraries
}

// listPyTorch prints the files that Python has loaded after it has used what the training uses.
const listPyTorch = `
import argparse, csv, encodings.idna, glob, gzip, pathlib, sys, torch, torch.distributed, torch.nn.parallel
for module in list(sys.modules.values()):
    for name in ("__file__", "__cached__"):
        print(vars(module).get(name) or "")
`

// pyTorchRoot returns a root with Debian's Python and PyTorch, or skips the test.
func pyTorchRoot(t *testing.T) string {
	t.Helper()
	const python, torch = "/usr/bin/python3", "/usr/lib/python3/dist-packages/torch"
	listed, err := exec.Command(python, "-I", "-c", listPyTorch).Output()
	if err != nil {
		t.Skipf("%s has no PyTorch (Debian: python3-torch): %v", python, err)
	}
	files := append(strings.Fields(string(listed)), python)
	// PyTorch imports some of its modules late, and opens libraries and programs by path, below directories that are links.
	for _, dir := range []string{torch, torch + "/lib/", torch + "/bin/"} {
		check(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			files = append(files, path)
			return err
		}))
	}
	files = slices.DeleteFunc(files, func(path string) bool {
		info, err := os.Stat(path)
		return err != nil || !info.Mode().IsRegular() || !filepath.IsAbs(path)
	})
	binaries := slices.DeleteFunc(slices.Clone(files), func(path string) bool { return path != python && !strings.HasSuffix(path, ".so") })
	root := registry.BusyboxRoot(t)
	addFiles(t, root, append(files, librariesOf(binaries...)...)...)
	return root
}
