package main

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"log"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newRecipe has a program and a link to it, on a root file system with the file "shell".
func newRecipe(t *testing.T) recipe {
	t.Helper()
	r := recipe{
		base: filepath.Join(t.TempDir(), "root.tar.gz"), files: t.TempDir(), tag: "muster:1", version: "1",
		platform: v1.Platform{OS: "linux", Architecture: "arm64"}, created: time.Unix(1700000000, 0).UTC(),
	}
	must(t, os.WriteFile(filepath.Join(r.files, "muster-slurm"), []byte("program"), 0o700))
	must(t, os.Symlink("muster-slurm", filepath.Join(r.files, "sbatch")))
	root := t.TempDir()
	must(t, os.WriteFile(filepath.Join(root, "shell"), nil, 0o755))
	_, err := packLayer(root, r.base, r.created)
	must(t, err)
	return r
}

func buildArchive(t *testing.T, r recipe) string {
	t.Helper()
	archive := filepath.Join(t.TempDir(), "image.tar")
	_, err := build(r, archive)
	must(t, err)
	return archive
}

// newDockerImage returns the recipe's root file system as an image in Docker's format.
func newDockerImage(t *testing.T, r recipe, architecture string) v1.Image {
	t.Helper()
	layer, err := tarball.LayerFromFile(r.base)
	must(t, err)
	config := v1.Config{Env: []string{"PATH=/cuda"}, User: "app", Entrypoint: []string{"banner"}}
	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: "linux", Architecture: architecture, Config: config})
	must(t, err)
	image, err = mutate.AppendLayers(image, layer)
	must(t, err)
	return image
}

func writeDockerArchive(t *testing.T, image v1.Image) string {
	t.Helper()
	archive := filepath.Join(t.TempDir(), "docker.tar")
	must(t, tarball.WriteToFile(archive, name.MustParseReference("base:1"), image))
	return archive
}

func TestTheArchiveDependsOnNeitherFileTimesNorUmask(t *testing.T) {
	r := newRecipe(t)
	first, err := os.ReadFile(buildArchive(t, r))
	must(t, err)
	program := filepath.Join(r.files, "muster-slurm")
	must(t, os.Chmod(program, 0o775))
	must(t, os.Chtimes(program, time.Unix(1, 0), time.Unix(1, 0)))
	second, err := os.ReadFile(buildArchive(t, r))
	must(t, err)
	if !bytes.Equal(first, second) {
		t.Error("two builds differ")
	}
}

func TestEveryKindOfBaseGivesAnOCIImageWithItsFiles(t *testing.T) {
	r := newRecipe(t)
	docker := newDockerImage(t, r, "arm64")
	server := httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	defer server.Close()
	reference, err := name.ParseReference(server.Listener.Addr().String() + "/base:1")
	must(t, err)
	must(t, remote.Write(reference, docker))
	t.Setenv("DOCKER_CONFIG", t.TempDir())

	for _, test := range []struct{ kind, base, path string }{
		{"root file system", r.base, defaultPath},
		{"OCI archive", buildArchive(t, r), defaultPath},
		{"Docker archive", writeDockerArchive(t, docker), "PATH=/cuda"},
		{"registry", reference.String(), "PATH=/cuda"},
	} {
		t.Run(test.kind, func(t *testing.T) {
			r.base = test.base
			image, err := openArchive(buildArchive(t, r), r.platform, filepath.Join(t.TempDir(), "scratch"))
			must(t, err)
			manifest, err := image.Manifest()
			must(t, err)
			for _, layer := range manifest.Layers {
				if layer.MediaType != types.OCILayer {
					t.Errorf("a layer has the type %s", layer.MediaType)
				}
			}
			file, err := image.ConfigFile()
			must(t, err)
			config := file.Config
			if !slices.Equal(config.Env, []string{test.path, "MUSTER_IMAGE_VARIABLES=PATH"}) || config.User != "" || config.Entrypoint != nil {
				t.Errorf("want %s, root and no entry point; got %+v", test.path, config)
			}
			want := []string{"muster-slurm -rwxr-xr-x", "sbatch Lrwxrwxrwx", "shell -rwxr-xr-x"}
			if got := listFiles(t, image); !slices.Equal(got, want) {
				t.Errorf("the image has %q, want %q", got, want)
			}
		})
	}
}

func listFiles(t *testing.T, image v1.Image) []string {
	t.Helper()
	layers, err := image.Layers()
	must(t, err)
	var files []string
	for _, layer := range layers {
		must(t, visitEntries(layer, func(header *tar.Header, _ io.Reader) error {
			files = append(files, header.Name+" "+header.FileInfo().Mode().String())
			return nil
		}))
	}
	slices.Sort(files)
	return slices.Compact(files)
}

func TestABadBaseIsRefusedAndLeavesNoFile(t *testing.T) {
	r := newRecipe(t)
	dir := t.TempDir()
	foreign := writeDockerArchive(t, newDockerImage(t, r, "amd64"))
	for base, want := range map[string]string{
		foreign:                                "the base is for amd64, but the programs are for arm64",
		filepath.Join(r.files, "muster-slurm"): "not a tar file",
	} {
		r.base = base
		if _, err := build(r, filepath.Join(dir, "image.tar")); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	r.base = filepath.Join(dir, "missing")
	if _, err := build(r, filepath.Join(dir, "image.tar")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file gives %v", err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}
