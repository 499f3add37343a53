package imagecache

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/node/image/imagespec"
)

func TestConcurrentStepsFetchOnceAndTheCopyOutlivesRegistryAndAgent(t *testing.T) {
	n, registry := newNode(t), newMemoryRegistry(t)
	request := n.request(registry.push("app", 1000, "a", "b", "c", ".wh.a", "d/e"))
	var err error
	request.Digest, err = n.Resolve(t.Context(), request)
	check(t, err)
	var reported sync.Map
	request.Progress = func(progress imagespec.Progress) { reported.Store(progress.Phase, true) }
	var steps sync.WaitGroup
	for range 8 {
		steps.Go(func() {
			if _, err := n.Fetch(t.Context(), request); err != nil {
				t.Error(err)
			}
		})
	}
	steps.Wait()
	if got := registry.downloads.Load(); got != 6 {
		t.Errorf("%d downloads, want the configuration and 5 layers", got)
	}
	if _, ok := reported.Load(imagespec.Downloading); !ok {
		t.Error("no progress was reported")
	}

	registry.Close()
	n.restart()
	request.Started = func(int) error { return errors.New("a cached image started a process") }
	image, err := n.Fetch(t.Context(), request)
	check(t, err)
	n.checkCached(image)
	files, err := fs.Glob(os.DirFS(image.Root), "*")
	check(t, err)
	if !slices.Equal(files, []string{"b", "c", "d", "etc", "work"}) || !slices.Equal(image.Config.Env, []string{"IMAGE=app"}) {
		t.Errorf("the image has %q and %+v", files, image.Config)
	}
}

func TestPinnedDigestWinsOverAMovedTag(t *testing.T) {
	n, registry := newNode(t), newMemoryRegistry(t)
	request := n.request(registry.push("app", 1, "old"))
	var err error
	request.Digest, err = n.Resolve(t.Context(), request)
	check(t, err)
	registry.push("app", 1, "new")
	image, err := n.Fetch(t.Context(), request)
	check(t, err)
	_, err = os.Stat(filepath.Join(image.Root, "old"))
	check(t, err)
}

// newSmallNode returns a node whose cache holds two images of the returned function.
func newSmallNode(t *testing.T) (*node, func(repository string) string) {
	n, registry := newNode(t), newMemoryRegistry(t)
	n.limit = 5 * mebibyte / 2
	return n, func(repository string) string { return registry.push(repository, mebibyte, "data") }
}

func TestLeastRecentlyUsedImageIsEvictedAcrossUsers(t *testing.T) {
	n, push := newSmallNode(t)
	a := n.use(push("a"))
	n.use(push("b"))
	n.use(push("a"))
	request := n.request(push("c"))
	request.User = testUser(1)
	c, err := n.tryUse(request)
	check(t, err)
	n.checkCached(a, c)
}

func TestOrderOfUseSurvivesARestart(t *testing.T) {
	for older := range 2 {
		n, push := newSmallNode(t)
		images := []imagespec.Image{n.use(push("a")), n.use(push("b"))}
		for i, image := range images {
			used := time.Now().Add(time.Duration(i-2) * time.Hour)
			check(t, os.Chtimes(n.recordFile(&entry{Pin: pinOf(image)}), used, used))
		}
		if older == 1 {
			n.use(push("a"))
		}
		n.restart()
		n.checkCached(images[1-older], n.use(push("c")))
	}
}

func TestPinnedAndRunningImagesStayAndAFullCacheSaysSo(t *testing.T) {
	n, push := newSmallNode(t)
	pinned, running := n.use(push("pinned")), n.use(push("running"))
	n.pins = func() []Pin { return []Pin{pinOf(pinned)} }
	root, err := os.Open(running.Root)
	check(t, err)
	defer root.Close()
	check(t, syscall.Flock(int(root.Fd()), syscall.LOCK_SH))

	_, err = n.tryUse(n.request(push("third")))
	checkFailure(t, err, imagespec.CauseCacheFull, "unfinished jobs hold 2.0 MiB of 2.5 MiB")
	n.checkCached(pinned, running)
	check(t, syscall.Flock(int(root.Fd()), syscall.LOCK_UN))
	n.checkCached(pinned, n.use(push("third")))
}

func TestImageUsedWhilePinsAreCollectedStays(t *testing.T) {
	n, push := newSmallNode(t)
	reference := push("a")
	a, b := n.use(reference), n.use(push("b"))
	n.pins = func() []Pin {
		n.use(reference)
		return []Pin{pinOf(b)}
	}
	_, err := n.tryUse(n.request(push("c")))
	checkFailure(t, err, imagespec.CauseCacheFull, "is full")
	n.checkCached(a, b)
}

func TestImageLargerThanTheCacheFailsAndLeavesNothing(t *testing.T) {
	n, push := newSmallNode(t)
	kept := n.use(push("kept"))
	_, err := n.tryUse(n.request(newMemoryRegistry(t).push("large", 4*mebibyte, "data")))
	checkFailure(t, err, imagespec.CauseCacheFull, "limited to 2.5 MiB")
	n.checkCached(kept)
}

func TestSmallDiskCausesEvictions(t *testing.T) {
	n, push := newSmallNode(t)
	disk := n.limit
	n.limit = 0
	n.freeBytes = func(string) int64 { return disk - n.usedBytes }
	n.use(push("a"))
	b, c := n.use(push("b")), n.use(push("c"))
	n.checkCached(b, c)
	n.pins = func() []Pin { return []Pin{pinOf(b), pinOf(c)} }
	_, err := n.tryUse(n.request(push("d")))
	checkFailure(t, err, imagespec.CauseCacheFull, "its disk has no more space")
}

func TestKilledFetchDoesNotBlameTheNode(t *testing.T) {
	n, push := newSmallNode(t)
	request := n.request(push("app"))
	request.Started = func(pid int) error { return syscall.Kill(pid, syscall.SIGKILL) }
	_, err := n.tryUse(request)
	checkFailure(t, err, imagespec.CauseOther, "signal: killed")
}

func TestFailuresHaveTheirCause(t *testing.T) {
	n, registry := newNode(t), newMemoryRegistry(t)
	reference := registry.push("app", 1, "../escaped")
	for _, c := range []struct {
		reference string
		cause     imagespec.Cause
		text      string
	}{
		{reference, imagespec.CauseInvalid, "leaves the image's root"},
		{reference + ":missing", imagespec.CauseNotFound, "#app:missing: not found"},
		{filepath.Join(n.home, "missing.sqsh"), imagespec.CauseNotFound, "no such file"},
		{program, imagespec.CauseInvalid, "not in squashfs format"},
		{"dockerd://app", imagespec.CauseInvalid, "push the image"},
	} {
		_, err := n.tryUse(n.request(c.reference))
		checkFailure(t, err, c.cause, c.text)
	}
	n.checkCached()
	n.options.Program += ".missing"
	_, err := n.tryUse(n.request(reference))
	checkFailure(t, err, imagespec.CauseNode, "cannot run muster-container")
}

func TestCancelledFetchEndsAndAWaitingStepTakesOver(t *testing.T) {
	n, registry := newNode(t), newMemoryRegistry(t)
	request := n.request(registry.push("app", 1, "data"))
	var err error
	request.Digest, err = n.Resolve(t.Context(), request)
	check(t, err)

	registry.gate.Lock()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	waiter := make(chan error, 1)
	first, pid := request, 0
	first.Started = func(started int) error {
		pid = started
		go func() {
			_, err := n.Fetch(t.Context(), request)
			waiter <- err
		}()
		go func() {
			for registry.downloads.Load() == 0 && ctx.Err() == nil {
				time.Sleep(time.Millisecond)
			}
			cancel()
		}()
		return nil
	}
	_, err = n.Fetch(ctx, first)
	registry.gate.Unlock()
	if !errors.Is(err, context.Canceled) || syscall.Kill(pid, 0) == nil {
		t.Errorf("got %v, or process %d still runs", err, pid)
	}
	check(t, <-waiter)
	n.checkCached(n.use(request.Reference))
}

func TestIncompleteAndDeletedImagesAreFetchedAgain(t *testing.T) {
	n, push := newSmallNode(t)
	reference := push("app")
	image := n.use(reference)
	check(t, os.RemoveAll(image.Root))
	n.checkCached(n.use(reference))

	// A crash leaves files without a complete record.
	check(t, os.Truncate(n.recordFile(&entry{Pin: pinOf(image)}), 10))
	check(t, os.Remove(filepath.Join(image.Root, "data")))
	n.restart()
	n.checkCached(n.use(push("other")))
	_, err := os.Stat(filepath.Join(n.use(reference).Root, "data"))
	check(t, err)
}

func TestEvictionFollowsNoLink(t *testing.T) {
	n, push := newSmallNode(t)
	outside := filepath.Join(t.TempDir(), imagespec.RootName)
	check(t, os.Mkdir(outside, 0o755))
	replaced, linking := n.use(push("a")), n.use(push("b"))
	check(t, os.RemoveAll(filepath.Dir(replaced.Root)))
	check(t, os.Symlink(filepath.Dir(outside), filepath.Dir(replaced.Root)))
	check(t, os.Symlink(filepath.Dir(outside), filepath.Join(linking.Root, "link")))
	n.checkCached(n.use(push("c")), n.use(push("d")))
	_, err := os.Stat(outside)
	check(t, err)
}

func TestOneUsersImageIsUnavailableToAnother(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	n, registry := newNode(t), newMemoryRegistry(t)
	request := n.request(registry.push("private", 1, "data"))
	image := n.use(request.Reference)
	info, err := os.Stat(filepath.Join(image.Root, "data"))
	check(t, err)
	if owner := info.Sys().(*syscall.Stat_t).Uid; owner != testUser(0).UID {
		t.Errorf("the image was unpacked by user %d", owner)
	}
	for _, path := range []string{filepath.Join(image.Root, "data"), n.userDir(testUser(0).UID), n.recordFile(&entry{Pin: pinOf(image)})} {
		err := testUser(1).Do(func() error {
			_, err := os.ReadFile(path)
			return err
		})
		if !errors.Is(err, fs.ErrPermission) {
			t.Errorf("another user reads %s: %v", path, err)
		}
	}
	request.User, request.Digest = testUser(1), pinOf(image).Digest
	request.Reference = strings.Replace(request.Reference, "private", "guess", 1)
	_, err = n.Fetch(t.Context(), request)
	checkFailure(t, err, imagespec.CauseNotFound, "not found")

	request.Reference, request.Digest = image.Root, ""
	_, err = n.tryUse(request)
	checkFailure(t, err, imagespec.CauseCredentials, "permission denied")
}

func TestDirectoryIsUsedInPlaceWithTheJobsVariables(t *testing.T) {
	n := newNode(t)
	check(t, os.MkdirAll(filepath.Join(n.home, "root", "etc"), 0o755))
	check(t, os.WriteFile(filepath.Join(n.home, "root", "etc", "environment"), []byte("DATA=${HOME}/data\n"), 0o644))
	request := n.request("./root")
	request.WorkDir = n.home
	image, err := n.tryUse(request)
	check(t, err)
	if image.Root != filepath.Join(n.home, "root") || !slices.Equal(image.Config.Env, []string{"DATA=" + n.home + "/data"}) {
		t.Errorf("got %+v", image)
	}
	n.checkCached()
}

func TestCacheRefusesADirectoryThatOthersCanChange(t *testing.T) {
	n := newNode(t)
	check(t, os.Chmod(n.home, 0o777|os.ModeSticky))
	n.open(n.home)
	_, err := n.tryUse(n.request(n.home))
	checkFailure(t, err, imagespec.CauseNode, "other users can change")
}

// BenchmarkCachedFetch shows that a cached image costs the same at every size.
func BenchmarkCachedFetch(b *testing.B) {
	n, registry := newNode(b), newMemoryRegistry(b)
	for name, size := range map[string]int{"1KiB": 1 << 10, "64MiB": 64 * mebibyte} {
		request := n.request(registry.push("app", size, "data"))
		request.Digest = pinOf(n.use(request.Reference)).Digest
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				_, err := n.Fetch(b.Context(), request)
				check(b, err)
			}
		})
	}
}
