package waketest

import (
	"fmt"
	"os"
	"testing"
)

// MissedBound fails a test whose result was right but late. Do not use it for a bound on which safety depends, such as
// the time by which a node has self-fenced.
//
// In the first run under .ci/retest it only logs a mark, for which that script repeats the test. The test goes on to
// its other checks, so any failure that go test reports has another cause, and is final.
func MissedBound(t testing.TB, format string, args ...any) {
	t.Helper()
	message := fmt.Sprintf("MISSED BOUND in %s: %s", t.Name(), fmt.Sprintf(format, args...))
	if os.Getenv("MUSTER_TEST_REPEAT_LATE") == "" {
		t.Error(message)
		return
	}
	t.Log(message)
}
