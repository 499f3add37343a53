package supervise_test

import (
	"runtime/debug"
	"slices"
	"testing"
)

// skipUnderRaceDetector skips a test that needs a supervisor to be reused. The detector's memory puts every supervisor above the size
// at which it exits instead.
func skipUnderRaceDetector(t *testing.T) {
	info, ok := debug.ReadBuildInfo()
	if ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		t.Skip("a supervisor with the race detector is too large to be reused")
	}
}
