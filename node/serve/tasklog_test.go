package serve

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// hostWithoutSteps is a node on which the job did not run.
type hostWithoutSteps struct{ Host }

func (hostWithoutSteps) Step(_, _, _ uint32) (Step, bool) { return Step{}, false }

func TestOutputFilesAreReadWithTheOwnersRights(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("taking on another user's rights needs root")
	}
	const owner = 54321
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	must(os.Chmod(filepath.Dir(dir), 0o755))
	must(os.Chmod(dir, 0o755))
	must(os.WriteFile(in("own"), []byte("output"), 0o600))
	must(os.Chown(in("own"), owner, owner))
	must(os.WriteFile(in("roots"), []byte("private"), 0o640))
	must(os.Symlink(in("own"), in("to-own")))
	must(os.Symlink(in("roots"), in("to-roots")))
	must(syscall.Mkfifo(in("fifo"), 0o644))
	must(os.Mkdir(in("closed"), 0o700))
	must(os.WriteFile(in("closed/open"), []byte("private"), 0o644))
	held, err := os.Open(in("closed/open"))
	must(err)
	defer held.Close()
	must(os.Symlink(fmt.Sprintf("/proc/self/fd/%d", held.Fd()), in("to-held")))

	service := newTaskLogService(hostWithoutSteps{})
	for _, test := range []struct {
		name       string
		followLink bool
		want       string
	}{
		{"own", false, "output"}, {"to-own", true, "output"}, {"to-own", false, "symbolic link"}, {"roots", true, "may not read"},
		{"to-roots", true, "may not read"}, {"fifo", true, "not a regular file"}, {"to-held", true, "symbolic link"}, {"none", true, "does not exist"},
	} {
		response, err := service.ReadTaskLog(t.Context(), &nodev1.ReadTaskLogRequest{
			Owner: &apiv1.JobOwner{Uid: owner, Gid: owner}, Path: in(test.name), FollowLink: test.followLink, MaxBytes: 100,
		})
		got := string(response.GetData())
		if err != nil {
			got = errdetail.Sentence(err)
		}
		if !strings.Contains(got, test.want) {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}

func TestHungFileSystemKeepsABoundedNumberOfThreads(t *testing.T) {
	answers := make(chan struct{})
	defer close(answers)
	var hung atomic.Int32
	service := newTaskLogService(hostWithoutSteps{})
	service.timeout = 20 * time.Millisecond
	service.read = func(Stream, *nodev1.ReadTaskLogRequest) (*nodev1.ReadTaskLogResponse, error) {
		hung.Add(1)
		<-answers
		return nil, syscall.EIO
	}
	request := &nodev1.ReadTaskLogRequest{Owner: &apiv1.JobOwner{Uid: uint32(os.Geteuid())}, Path: "/hung/job.out"}
	for range 2 * maxLogReadsPerOwner {
		if _, err := service.ReadTaskLog(t.Context(), request); err == nil || !strings.Contains(errdetail.Sentence(err), "does not answer") {
			t.Fatalf("got %v", err)
		}
	}
	if n := hung.Load(); n > maxLogReadsPerOwner {
		t.Errorf("%d reads hang", n)
	}
}
