package writequeue

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestAHangDelaysOneCallerAndKeepsTheOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue
		var written []int
		began := time.Now()
		q.Do(func() { time.Sleep(time.Hour) })
		for i := range 3 {
			q.Do(func() { written = append(written, i) })
		}
		waited := time.Since(began)
		q.Wait()
		q.Do(func() { written = append(written, 3) })
		if waited != patience || !slices.Equal(written, []int{0, 1, 2, 3}) {
			t.Errorf("the callers waited %v, and wrote %v", waited, written)
		}
	})
}
