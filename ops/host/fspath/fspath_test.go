package fspath

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
	"testing"
)

// Without an error, a copy that exceeds a quota would count as needless, and the job could overwrite its only save.
func TestACauseNamesNoPath(t *testing.T) {
	write := &fs.PathError{Op: "write", Path: "/secret/last.pt", Err: syscall.EDQUOT}
	link := &os.LinkError{Op: "link", Old: "/secret/a", New: "/secret/b", Err: syscall.EDQUOT}
	for _, err := range []error{write, link, errors.Join(write, nil), errors.Join(errors.Join(write), link), syscall.EDQUOT} {
		if got := Cause(err); got != syscall.EDQUOT {
			t.Errorf("%q has become %v", err, got)
		}
	}
}
