package store

import (
	"encoding/binary"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake/waketest"
)

// deadMount mounts a file system that says it is there and then answers nothing, as a network file system whose server is gone. Even SIGKILL
// does not end a process that waits for it. The function returned ends it.
func deadMount(t *testing.T, dir string) (revive func()) {
	t.Helper()
	fuse, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		t.Skipf("no file system can be made to hang here: %v", err)
	}
	options := "rootmode=40000,user_id=0,group_id=0,allow_other,fd=" + strconv.Itoa(int(fuse.Fd()))
	if err := syscall.Mount("muster-test", dir, "fuse", syscall.MS_NOSUID|syscall.MS_NODEV, options); err != nil {
		_ = fuse.Close()
		t.Skipf("no file system can be made to hang here: %v", err)
	}
	request := make([]byte, 1<<20)
	if n, err := syscall.Read(int(fuse.Fd()), request); err != nil || n < 40 {
		t.Fatalf("read the first request: %d bytes, %v", n, err)
	}
	// The answer to FUSE_INIT (linux/fuse.h): a header of length, error and the request's id, and then version 7.31 with a write size.
	answer := binary.LittleEndian.AppendUint32(nil, 16+64)
	answer = binary.LittleEndian.AppendUint32(answer, 0)
	answer = append(answer, request[8:16]...)
	body := make([]byte, 64)
	binary.LittleEndian.PutUint32(body[0:], 7)
	binary.LittleEndian.PutUint32(body[4:], 31)
	binary.LittleEndian.PutUint32(body[20:], 1<<16)
	if _, err := syscall.Write(int(fuse.Fd()), append(answer, body...)); err != nil {
		t.Fatal(err)
	}
	descriptor := int(fuse.Fd())
	go func() { // takes requests and answers none
		for {
			if _, err := syscall.Read(descriptor, request); err != nil {
				return
			}
		}
	}()
	revive = func() {
		_ = syscall.Unmount(dir, syscall.MNT_FORCE|syscall.MNT_DETACH)
		_ = fuse.Close()
	}
	t.Cleanup(revive)
	return revive
}

func TestAFileSystemThatHangsDoesNotHangTheCaller(t *testing.T) {
	dir := shared(t)
	save(t, dir+"/live", 100)
	dead := dir + "/dead"
	if err := os.Mkdir(dead, 0o755); err != nil {
		t.Fatal(err)
	}
	revive := deadMount(t, dead)
	r := me(dead)
	// On a busy machine the limit can pass before the child has reached the file system. Such a child can be killed.
	for r.Limit = 300 * time.Millisecond; ; r.Limit *= 2 {
		begun := time.Now()
		_, err := Scan(t.Context(), r)
		if err == nil || !strings.Contains(err.Error(), dead+": the file system did not respond within "+r.Limit.String()) {
			t.Fatalf("%v", err)
		}
		if took := time.Since(begun); took > r.Limit+10*time.Second {
			waketest.MissedBound(t, "it took %v", took)
		}
		if _, stuck := stuckSince(dead); stuck {
			break
		}
		if r.Limit > 5*time.Second {
			t.Fatal("the child could be ended, so that this shows nothing")
		}
	}
	if _, err := Scan(t.Context(), r); err == nil || !strings.Contains(err.Error(), "has not responded since") {
		t.Errorf("a second child is started for a file system that hangs: %v", err)
	}
	if found := scan(t, me(dir+"/live")); len(found) != 1 {
		t.Errorf("another directory: %v", found)
	}
	revive()
	waketest.Eventually(t, "the child no longer counts as stuck", func() bool {
		_, stuck := stuckSince(dead)
		return !stuck
	})
}
