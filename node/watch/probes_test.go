package watch

import (
	"slices"
	"testing"
	"time"
)

func TestProbesLeaveAJobEverLongerToStandStill(t *testing.T) {
	var p probes
	var probed []int64
	for minute := range int64(120) {
		lastSign := time.Unix(60*110*(minute/110), 0)
		if p.begin(lastSign, time.Unix(60*minute, 0)) {
			probed = append(probed, minute)
		}
	}
	if want := []int64{0, 15, 45, 105, 110}; !slices.Equal(probed, want) {
		t.Errorf("probed in the minutes %v, want %v", probed, want)
	}
}
