package wake

import (
	"context"
	"fmt"
	"runtime/debug"
	"time"
)

// firstRestart and lastRestart bound the pause before a loop that has panicked starts again. The pause doubles, so that a lasting
// fault takes no processor from other loops. It starts over when a loop has run for stableAfter.
const firstRestart, lastRestart, stableAfter = 100 * time.Millisecond, 10 * time.Second, time.Minute

// Catch calls f, and returns its panic with the stack; nil if f returns. f must release its locks with defer.
func Catch(f func()) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v\n%s", cause, debug.Stack())
		}
	}()
	f()
	return nil
}

type panicHandlerKey struct{}

// OnPanic returns a context in which Supervise passes panics to handle. handle reports whether it has removed the cause.
func OnPanic(ctx context.Context, handle func(loop string, err error) (isCured bool)) context.Context {
	return context.WithValue(ctx, panicHandlerKey{}, handle)
}

// Supervise calls loop until it returns without a panic, or ctx ends. loop must build all of its memory anew at each call.
// Without a handler in ctx no panic is recovered, because none could be reported.
func Supervise(ctx context.Context, name string, loop func(context.Context)) {
	handle, hasHandler := ctx.Value(panicHandlerKey{}).(func(string, error) bool)
	if !hasHandler {
		loop(ctx)
		return
	}
	restart := NewBackoff(firstRestart, lastRestart)
	for {
		began := time.Now()
		err := Catch(func() { loop(ctx) })
		if err == nil {
			return
		}
		wasStable := time.Since(began) >= stableAfter
		if handle(name, err) || wasStable {
			restart.Reset()
		}
		if !Sleep(ctx, restart.NextBackOff()) {
			return
		}
	}
}
