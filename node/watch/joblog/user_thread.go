package joblog

import (
	"os"
	"time"

	"github.com/muster-hpc/muster/node/rights"
)

// userThreads makes calls with a user's rights. Its threads stay from round to round, because making one costs more than
// reading a file. They end when they are idle, or when their file system answers, so nobody waits for them.
type userThreads struct {
	rights.User
	calls chan func()
}

// Do makes another thread if none is free.
func (u userThreads) Do(f func() error) error {
	if needsNoThread := os.Geteuid() != 0 || u.UID == 0; needsNoThread {
		return f()
	}
	done := make(chan error, 1)
	call := func() { done <- f() }
	select {
	case u.calls <- call:
	default:
		go func() {
			if err := u.User.Do(func() error { u.serve(call); return nil }); err != nil {
				done <- err
			}
		}()
	}
	return <-done
}

func (u userThreads) serve(call func()) {
	for {
		call()
		select {
		case call = <-u.calls:
		case <-time.After(2 * interval):
			return
		}
	}
}
