package rootfs

import (
	"archive/tar"
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// fuzzedLayers makes layers of four bytes for each entry: its type, its mode, its name and its link's target. Random bytes would not
// get past the checksums of tar, and random names would never meet.
func fuzzedLayers(script []byte, content, outside string) []*bytes.Buffer {
	words := []string{"", "a", "b", "..", ".", "etc", "environment", "fstab", "rc", "outside", "file", outside, ".wh.a", ".wh.file", ".wh...", opaqueWhiteout}
	types := []byte{tar.TypeReg, tar.TypeDir, tar.TypeSymlink, tar.TypeLink, tar.TypeChar, tar.TypeFifo, tar.TypeCont, 0}
	name := func(b byte) string { return strings.TrimSuffix(words[b&15]+"/"+words[b>>4], "/") }
	layers := []*bytes.Buffer{{}}
	archive := tar.NewWriter(layers[0])
	for entry := range slices.Chunk(script[:min(len(script), 128)&^3], 4) {
		header := &tar.Header{Typeflag: types[entry[0]&7], Mode: int64(entry[1]) << 4, Name: words[entry[0]>>4] + "/" + name(entry[2]), Linkname: name(entry[3])}
		switch header.Typeflag {
		case 0:
			layers = append(layers, &bytes.Buffer{})
			archive.Close()
			archive = tar.NewWriter(layers[len(layers)-1])
			continue
		case tar.TypeReg:
			header.Size = int64(len(content))
		}
		if archive.WriteHeader(header) == nil && header.Size > 0 {
			archive.Write([]byte(content))
		}
	}
	archive.Close()
	return layers
}

// FuzzLayers: no image changes or reads anything outside its root, has a device or a setuid file, or takes space that is not counted.
func FuzzLayers(f *testing.F) {
	f.Add([]byte("\x02\xff\x01\x0b\x00\xff\xa1\x00\x07\x00\x00\x00\x00\x1a\xd1\x00"), "x")
	f.Add([]byte("\x02\x00\x01\x93\x03\x00\x02\xa1\x00\x00\xf1\x00"), "x")
	f.Add([]byte("\x00\x1a\x65\x00\x00\x1a\x75\x00\x00\x1a\x85\x00"), "A='b'\n/x /y none bind,ro\ncd \"/w\" && unset OLDPWD\n")
	f.Add([]byte("\x01\x1a\x05\x00\x02\x00\x65\xab"), "")
	f.Fuzz(func(t *testing.T, script []byte, content string) {
		base := t.TempDir()
		root, outside := filepath.Join(base, "root"), filepath.Join(base, "outside")
		check(t, os.Mkdir(root, 0o700))
		check(t, os.Mkdir(outside, 0o700))
		check(t, os.WriteFile(filepath.Join(outside, "file"), []byte("OUTSIDE="+base), 0o600))
		var counted int64
		take := func(bytes int64) error { counted += bytes; return nil }
		for _, layer := range fuzzedLayers(script, content, outside) {
			_ = ApplyLayer(root, layer, take) // The invariants hold after a refusal too.
		}
		config, _ := ReadConfig(root)
		if slices.Contains(config.Env, "OUTSIDE="+base) {
			t.Error("a file outside the root was read")
		}
		seen := map[uint64]bool{}
		check(t, filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
			if err != nil {
				return err
			}
			if info.Mode()&(fs.ModeSetuid|fs.ModeSetgid|fs.ModeDevice|fs.ModeNamedPipe) != 0 {
				t.Errorf("%s has the mode %v", path, info.Mode())
			}
			if inode := info.Sys().(*syscall.Stat_t).Ino; info.Mode().IsRegular() && !seen[inode] {
				seen[inode], counted = true, counted-DiskBytes(info.Size())
			}
			return nil
		}))
		check(t, os.RemoveAll(root))
		info, err := os.Stat(filepath.Join(outside, "file"))
		check(t, err)
		if got := list(t, base); !slices.Equal(got, []string{"outside/", "outside/file=OUTSIDE=" + base}) || info.Mode() != 0o600 || counted < 0 {
			t.Errorf("outside the root are %q with the mode %v; %d counted bytes are left", got, info.Mode(), counted)
		}
	})
}
