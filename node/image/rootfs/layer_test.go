package rootfs

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

var modified = time.Unix(1700000000, 0)

// makeLayer builds a layer from "dir/", "file=content", "link->target" and "hardlink=>target".
func makeLayer(t *testing.T, entries ...string) *bytes.Buffer {
	t.Helper()
	var layer bytes.Buffer
	archive := tar.NewWriter(&layer)
	for _, entry := range entries {
		header := &tar.Header{Name: entry, Typeflag: tar.TypeDir, Mode: 0o755, ModTime: modified}
		content := ""
		if name, target, ok := strings.Cut(entry, "->"); ok {
			header.Typeflag, header.Name, header.Linkname = tar.TypeSymlink, name, target
		} else if name, target, ok := strings.Cut(entry, "=>"); ok {
			header.Typeflag, header.Name, header.Linkname = tar.TypeLink, name, target
		} else if !strings.HasSuffix(entry, "/") {
			header.Name, content, _ = strings.Cut(entry, "=")
			header.Typeflag, header.Mode, header.Size = tar.TypeReg, 0o644, int64(len(content))
		}
		check(t, archive.WriteHeader(header))
		_, err := archive.Write([]byte(content))
		check(t, err)
	}
	check(t, archive.Close())
	return &layer
}

// list describes a tree in the notation of makeLayer.
func list(t *testing.T, dir string) []string {
	t.Helper()
	var entries []string
	check(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		name := strings.TrimPrefix(path, dir+"/")
		switch {
		case err != nil || path == dir:
			return err
		case entry.IsDir():
			entries = append(entries, name+"/")
		case entry.Type() == fs.ModeSymlink:
			target, _ := os.Readlink(path)
			entries = append(entries, name+"->"+target)
		default:
			content, _ := os.ReadFile(path)
			entries = append(entries, name+"="+string(content))
		}
		return nil
	}))
	return entries
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func unlimited(int64) error { return nil }

func TestLayersCombineAsTheSpecificationSays(t *testing.T) {
	for name, c := range map[string]struct{ lower, upper, want string }{
		"whiteout":                   {"a=1 d/x=1 keep=1", ".wh.a .wh.d .wh.none gone/.wh.x keep/.wh.x", "keep=1"},
		"opaque first":               {"d/old=1 d/s/old=1 e/x=1", "d/ d/.wh..wh..opq d/new=2", "d/ d/new=2 e/ e/x=1"},
		"opaque last":                {"d/old=1 d/s/old=1", "d/s/new=2 d/.wh..wh..opq", "d/ d/s/ d/s/new=2"},
		"whiteout spares its layer":  {"a=1", "a=2 .wh.a", "a=2"},
		"whiteout removes the link":  {"d/x=1 l->d", ".wh.l", "d/ d/x=1"},
		"directories merge":          {"d/a=1", "d/ d/b=2", "d/ d/a=1 d/b=2"},
		"types change":               {"d/x=1 f=1 l->f", "d=2 f/ l=2", "d=2 f/ l=2"},
		"hard links":                 {"a=1 d/b=>a", "c=>/d/b a=2", "a=2 c=1 d/ d/b=1"},
		"absolute links stay inside": {"run/ var/run->/run", "var/run/pid=1 h=>var/run/pid", "h=1 run/ run/pid=1 var/ var/run->/run"},
		"leading slash and dot":      {"./ /a=1", "./b=2", "a=1 b=2"},
	} {
		root := t.TempDir()
		for _, layer := range []string{c.lower, c.upper} {
			if err := ApplyLayer(root, makeLayer(t, strings.Fields(layer)...), unlimited); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
		if got := strings.Join(list(t, root), " "); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestFilesKeepTimeAndPermissionsButNoPrivilege(t *testing.T) {
	var layer bytes.Buffer
	archive := tar.NewWriter(&layer)
	for _, header := range []tar.Header{
		{Name: "readonly/", Typeflag: tar.TypeDir, Mode: 0o555},
		{Name: "readonly/su", Typeflag: tar.TypeReg, Mode: 0o6755, ModTime: modified},
		{Name: "shadow", Typeflag: tar.TypeReg, Mode: 0},
		{Name: "tmp/", Typeflag: tar.TypeDir, Mode: 0o3777},
		{Name: "null", Typeflag: tar.TypeChar, Devmajor: 1, Devminor: 3},
		{Name: "pipe", Typeflag: tar.TypeFifo},
	} {
		check(t, archive.WriteHeader(&header))
	}
	root := t.TempDir()
	check(t, ApplyLayer(root, &layer, unlimited))
	want := map[string]fs.FileMode{"readonly": fs.ModeDir | 0o755, "readonly/su": 0o755, "shadow": 0o400, "tmp": fs.ModeDir | fs.ModeSticky | 0o777}
	for name, mode := range want {
		info, err := os.Stat(filepath.Join(root, name))
		check(t, err)
		if info.Mode() != mode || (name == "readonly/su" && !info.ModTime().Equal(modified)) {
			t.Errorf("%s has mode %v and time %v, want mode %v", name, info.Mode(), info.ModTime(), mode)
		}
	}
	if got := list(t, root); len(got) != len(want) {
		t.Errorf("the root has %q", got)
	}
}

// neighbour is a directory beside an image's root, which no layer may change.
type neighbour struct{ parent, root, secret string }

func newNeighbour(t *testing.T) neighbour {
	// The depth keeps every path of these tests in the temporary directory, even if the unpacker is broken.
	parent := filepath.Join(t.TempDir(), strings.Repeat("p/", 24))
	n := neighbour{parent: parent, root: filepath.Join(parent, "root"), secret: filepath.Join(parent, "outside", "secret")}
	check(t, os.MkdirAll(filepath.Dir(n.secret), 0o755))
	check(t, os.WriteFile(n.secret, []byte("kept"), 0o600))
	return n
}

func (n neighbour) apply(t *testing.T, entries []string) error {
	t.Helper()
	check(t, os.Mkdir(n.root, 0o755))
	applyErr := ApplyLayer(n.root, makeLayer(t, entries...), unlimited)
	_, err := Normalize(n.root)
	check(t, err)
	var stat syscall.Stat_t
	statErr := syscall.Stat(n.secret, &stat)
	check(t, os.RemoveAll(n.root))
	got := list(t, n.parent)
	if statErr != nil || stat.Nlink != 1 || stat.Mode&0o777 != 0o600 || !slices.Equal(got, []string{"outside/", "outside/secret=kept"}) {
		t.Fatalf("layer %q left its root: %q, %d links, mode %o", entries, got, stat.Nlink, stat.Mode)
	}
	return applyErr
}

func TestNoFileEscapesTheRoot(t *testing.T) {
	n := newNeighbour(t)
	outside := filepath.Dir(n.secret)
	for _, refused := range []string{"../outside/new=x", "a/../../outside/secret=x", "h=>../outside/secret", "h=>" + n.secret,
		"l->../outside h=>l/secret", "../.wh.outside", ".wh...", "l->l l/x=1"} {
		if n.apply(t, strings.Fields(refused)) == nil {
			t.Errorf("layer %q is accepted", refused)
		}
	}
	for _, confined := range []string{"l->../outside l/secret=x", "l->" + outside + " l/new=x", "l->" + n.secret + " l=x",
		"l->" + outside + " l/.wh.secret", "l->../outside l/.wh..wh..opq", "l->" + n.secret + " l/", "l->" + n.secret + " h=>l h=x"} {
		if err := n.apply(t, strings.Fields(confined)); err != nil {
			t.Errorf("layer %q: %v", confined, err)
		}
	}
}

func TestNoRandomLayerEscapesTheRoot(t *testing.T) {
	n := newNeighbour(t)
	random := rand.New(rand.NewPCG(1, 1))
	pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }
	for range 500 {
		var entries []string
		for range 5 {
			name := pick("", "a/", "b/", "a/b/", "a/outside/") + pick("a", "b", "secret", ".wh.secret", ".wh..wh..opq")
			target := pick("a", "b", "..", "../outside", "../outside/secret", "a/secret", n.secret, n.parent)
			entries = append(entries, name+pick("/", "=x", "->"+target, "->"+target, "=>"+target))
		}
		_ = n.apply(t, entries) // Many of these layers are invalid.
	}
}

func TestUnpackingStopsBeforeItExceedsItsSpace(t *testing.T) {
	const limit = 64 << 10
	errFull := errors.New("full")
	var directories []string
	for i := range 100 {
		directories = append(directories, fmt.Sprintf("d%d/empty=", i))
	}
	for _, entries := range [][]string{{"small=1", "large=" + strings.Repeat("x", limit)}, directories} {
		root, taken := t.TempDir(), int64(0)
		err := ApplyLayer(root, makeLayer(t, entries...), func(bytes int64) error {
			if taken += bytes; taken > limit {
				return errFull
			}
			return nil
		})
		used, _ := Normalize(root)
		if !errors.Is(err, errFull) || used > limit+blockBytes {
			t.Errorf("got %v with %d bytes on disk", err, used)
		}
	}
}
