package ledger

import (
	"context"
	"testing"
	"time"
)

func TestAShortenedIntervalDoesNotWaitForTheOldOne(t *testing.T) {
	inTime(t, func(ctx context.Context, w *world) {
		k := w.keeper()
		scanEvery := func(seconds uint32) {
			k.Tend(ctx, attempt(1, true, func(a *Attempt) { a.Interval = time.Duration(seconds) * time.Second }))
			pass(11 * time.Second)
		}
		scanEvery(3600)
		w.save("/ckpt/a", 10, complete, "a")
		scanEvery(3600)
		w.expect("")
		scanEvery(5)
		w.expect("a@10")
	})
}
