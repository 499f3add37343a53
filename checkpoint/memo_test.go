package checkpoint

import "testing"

func TestAMemoComputesOnceAndForgetsWhenItIsFull(t *testing.T) {
	calls := 0
	double := memoize(func(n int) int {
		calls++
		return 2 * n
	})
	for range 2 {
		for n := range memoSize {
			if got := double(n); got != 2*n {
				t.Fatalf("double(%d) = %d", n, got)
			}
		}
	}
	if calls != memoSize {
		t.Errorf("%d calls for %d keys", calls, memoSize)
	}
	double(memoSize)
	if got := double(1); got != 2 || calls != memoSize+2 {
		t.Errorf("a full memo was not emptied: result %d after %d calls", got, calls)
	}
}
