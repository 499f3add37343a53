package image

import (
	"io/fs"
	"syscall"
	"testing"
)

func TestOnlyAFailingFileSystemIsATemporaryFailureOfAPath(t *testing.T) {
	for errno, want := range map[syscall.Errno]bool{syscall.ESTALE: true, syscall.EIO: true, syscall.ENOENT: false, syscall.EACCES: false} {
		failure := classify(blamePath(&fs.PathError{Op: "open", Path: "/images/a.sqsh", Err: errno}))
		if failure.Temporary != want {
			t.Errorf("%v gives %+v", errno, failure)
		}
	}
}
