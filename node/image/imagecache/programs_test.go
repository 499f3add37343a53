//go:build integration

package imagecache

import (
	"encoding/base64"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/registry"
	"github.com/muster-hpc/muster/node/image/imagespec"
)

func TestRealRegistryNeedsTheUsersCredentials(t *testing.T) {
	n, server := newNode(t), registry.Start(t)
	digest := server.Push(t, "team/app:v1", registry.BusyboxRoot(t), imagespec.Config{Entrypoint: []string{"/bin/env"}})
	request := n.request(server.Host + "#team/app:v1")
	enrootFile := filepath.Join(n.home, ".credentials")

	_, err := n.tryUse(request)
	checkFailure(t, err, imagespec.CauseCredentials, "without credentials")
	check(t, os.WriteFile(enrootFile, []byte(server.Credentials("wrong-password")), 0o644))
	_, err = n.tryUse(request)
	checkFailure(t, err, imagespec.CauseCredentials, enrootFile)
	if strings.Contains(err.Error(), "wrong-password") {
		t.Errorf("the error shows the password: %v", err)
	}

	check(t, os.WriteFile(enrootFile, []byte(server.Credentials("$TOKEN")), 0o644))
	request.Env = append(request.Env, "TOKEN="+registry.Password)
	image, err := n.tryUse(request)
	check(t, err)
	output, err := exec.Command(filepath.Join(image.Root, "bin", "echo"), "runs").Output()
	if err != nil || string(output) != "runs\n" || pinOf(image).Digest != digest || !slices.Equal(image.Config.Entrypoint, []string{"/bin/env"}) {
		t.Errorf("image %+v printed %q, %v", image, output, err)
	}

	check(t, os.Remove(enrootFile))
	auth := base64.StdEncoding.EncodeToString([]byte(registry.User + ":" + registry.Password))
	check(t, os.Mkdir(filepath.Join(n.home, ".docker"), 0o755))
	check(t, os.WriteFile(filepath.Join(n.home, ".docker", "config.json"), fmt.Appendf(nil, `{"auths": {%q: {"auth": %q}}}`, server.Host, auth), 0o644))
	n.checkCached(n.use(server.Host + "/team/app:v1"))
	_, err = n.tryUse(n.request(server.Host + "#team/app:v2"))
	checkFailure(t, err, imagespec.CauseNotFound, "check the name and the tag")
}

func makeSquashfs(t *testing.T, file, version string, sizes ...int) {
	if _, err := exec.LookPath("mksquashfs"); err != nil {
		t.Skip("needs squashfs-tools; .ci/install-containers installs it")
	}
	source := publicDir(t)
	for i, size := range sizes {
		check(t, os.WriteFile(filepath.Join(source, fmt.Sprint("data", i)), []byte(strings.Repeat("x", size)), 0o644))
	}
	output, err := exec.Command("mksquashfs", source, file, "-noappend", "-all-root", "-all-time", "0", "-comp", "lzo", "-mem", "64M",
		"-p", "etc d 555 0 0", "-p", "etc/environment f 0 0 0 echo VERSION="+version, "-p", "null c 666 0 0 1 3").CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
}

func TestSquashfsFileIsPinnedByItsContent(t *testing.T) {
	n := newNode(t)
	file := filepath.Join(n.home, "image.sqsh")
	makeSquashfs(t, file, "1")
	first := n.use(file)
	if _, err := os.Lstat(filepath.Join(first.Root, "null")); err == nil || !slices.Equal(first.Config.Env, []string{"VERSION=1"}) {
		t.Errorf("the image has a device, or the wrong configuration: %+v", first)
	}

	makeSquashfs(t, file, "2")
	pinned := n.request(file)
	pinned.Digest = pinOf(first).Digest
	again, err := n.Fetch(t.Context(), pinned)
	check(t, err)
	if second := n.use(file); again.Root != first.Root || !slices.Equal(second.Config.Env, []string{"VERSION=2"}) {
		t.Errorf("the old job got %+v and a new one %+v", again, second)
	}
	_, err = newNode(t).Fetch(t.Context(), pinned)
	checkFailure(t, err, imagespec.CauseChanged, "has changed since the job first used it")
}

func TestSquashfsFileLargerThanTheCacheFails(t *testing.T) {
	n := newNode(t)
	n.limit = 2 * mebibyte
	file := filepath.Join(n.home, "image.sqsh")
	// In the listing, files of equal size look like hard links.
	for _, sizes := range [][]int{{3 * mebibyte}, {mebibyte, mebibyte, mebibyte}} {
		makeSquashfs(t, file, "1", sizes...)
		_, err := n.tryUse(n.request(file))
		checkFailure(t, err, imagespec.CauseCacheFull, "limited to 2.0 MiB")
		n.checkCached()
	}
}
