package store

import (
	"context"
	"fmt"
	"io"
	"sync/atomic"
	"time"
)

// This file gives up on a file system only when it has stopped answering, so that no limit depends on a checkpoint's size.

// silenceError is the cause of a context whose patience is over.
type silenceError struct{ patience time.Duration }

func (e silenceError) Error() string {
	return fmt.Sprint("the file system did not respond within ", e.patience)
}

func (silenceError) Unwrap() error { return context.DeadlineExceeded }

type renewKey struct{}

// WithPatience returns a context that ends when no call of this package has advanced under it for some time. Its cause is
// then a context.DeadlineExceeded.
func WithPatience(outer context.Context, patience time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(outer)
	timer := time.AfterFunc(patience, func() { cancel(silenceError{patience}) })
	renew := func() {
		timer.Reset(patience)
		renewPatience(outer)
	}
	return context.WithValue(ctx, renewKey{}, renew), func() {
		timer.Stop()
		cancel(nil)
	}
}

func renewPatience(ctx context.Context) {
	if renew, isPatient := ctx.Value(renewKey{}).(func()); isPatient {
		renew()
	}
}

// renewingWriter takes a child's output, any of which shows that it advances.
type renewingWriter struct {
	io.Writer
	ctx context.Context
}

func (w renewingWriter) Write(p []byte) (int, error) {
	renewPatience(w.ctx)
	return w.Writer.Write(p)
}

// hasAdvanced is set in the child whenever the file system has answered.
var hasAdvanced atomic.Bool

// showAdvance writes a blank, which JSON allows before the answer, after each moment in which the file system has answered. It
// returns true when done is closed, and false when the patience is over.
func showAdvance(out io.Writer, patience time.Duration, done <-chan struct{}) bool {
	for last := time.Now(); time.Since(last) < patience; {
		select {
		case <-done:
			return true
		case <-time.After(min(patience/4, time.Second)):
		}
		if hasAdvanced.Swap(false) {
			last = time.Now()
			_, _ = io.WriteString(out, " ") // The child ends anyway when its caller has.
		}
	}
	return false
}
