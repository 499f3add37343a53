package history

import (
	"reflect"
	"testing"
	"time"
)

func TestParseLogIgnoresAnUnfinishedLine(t *testing.T) {
	got, err := ParseLog("1500000 7 2 1 n3 listed 13 4 12\n2000000 7 2 1 n3 saved 1")
	want := []Event{{Time: time.UnixMicro(1500000), JobID: 7, Attempt: 2, Rank: 1, Node: "n3", Kind: Listed, Step: 13, Listing: []int{4, 12}}}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

func TestParseLogRefusesMalformedLines(t *testing.T) {
	for _, line := range []string{"\n", "1 7 2 1 n3 saved\n", "1 7 2 1 n3 listed 13 x\n"} {
		if events, err := ParseLog(line); err == nil {
			t.Errorf("%q was read as %+v", line, events)
		}
	}
}
