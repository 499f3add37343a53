package worksigns

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// slowFile answers an fsync only when its channel is closed, as gcsfuse does after an upload.
type slowFile struct {
	fs.MemRegularFile
	uploaded chan struct{}
}

func (f *slowFile) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno {
	<-f.uploaded
	return 0
}

func TestALongFsyncOnFUSEIsNoStandstill(t *testing.T) {
	dir, root, file := t.TempDir(), &fs.Inode{}, &slowFile{uploaded: make(chan struct{})}
	server, err := fs.Mount(dir, root, &fs.Options{
		MountOptions: fuse.MountOptions{DirectMountStrict: true},
		OnAdd: func(ctx context.Context) {
			root.AddChild("save", root.NewPersistentInode(ctx, file, fs.StableAttr{}), false)
		},
	})
	if err != nil {
		t.Skipf("needs root and /dev/fuse: %v", err)
	}
	t.Cleanup(func() { _ = server.Unmount() })
	defer close(file.uploaded)
	m := startJob(t, python(`os.fsync(os.open("`+dir+`/save", os.O_WRONLY))`))
	if last, standsStill := awaitStandstill(t.Context(), m, standstill+2); standsStill || !strings.Contains(last.Message, "storage") {
		t.Errorf("%+v", last)
	}
}

// buildLibrary returns the path of a shared library.
func buildLibrary(t *testing.T, name, source string, linked ...string) string {
	path := filepath.Join(t.TempDir(), name)
	compiler := exec.Command("cc", append([]string{"-shared", "-fPIC", "-o", path, "-xc", "-", "-xnone"}, linked...)...)
	compiler.Stdin = strings.NewReader(source)
	if output, err := compiler.CombinedOutput(); err != nil {
		t.Skipf("needs a C compiler: %v: %s", err, output)
	}
	return path
}

func TestAProxyThatPollsItsAdapterStandsStillOrIsNamed(t *testing.T) {
	if _, err := record(os.Getpid(), wakingCode); err != nil {
		t.Skipf("needs perf_event_open: %v", err)
	}
	const delay = "for (volatile int i = 0; i < 50; i++);"
	adapter := buildLibrary(t, "libmlx5.so.1", "void poll_queue(void) {"+delay+"}")
	startProxy := func(t *testing.T, name string) *Meter {
		proxy := buildLibrary(t, name, "void poll_queue(void); void run(void) { for (;;) { poll_queue();"+delay+"} }", adapter)
		return startJob(t, python(`ctypes.CDLL("`+proxy+`").run()`))
	}
	t.Run("NVSHMEM", func(t *testing.T) {
		if last, standsStill := awaitStandstill(t.Context(), startProxy(t, "libnvshmem_host.so.3"), 30); !standsStill || len(last.DeviceWaiters) != 1 {
			t.Errorf("%+v", last)
		}
	})
	t.Run("unknown", func(t *testing.T) {
		last, standsStill := awaitStandstill(t.Context(), startProxy(t, "libnovel.so.2"), standstill+2)
		if standsStill || !strings.Contains(last.Message, "in libnovel.so,") || len(last.DeviceWaiters) > 0 {
			t.Errorf("%+v", last)
		}
	})
}
