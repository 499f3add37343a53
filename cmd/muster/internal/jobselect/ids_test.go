package jobselect

import (
	"slices"
	"testing"
)

func TestJobListsAreBounded(t *testing.T) {
	ids, err := parseJobs([]string{"3,5-7", "9"})
	if err != nil || !slices.Equal(ids, []uint32{3, 5, 6, 7, 9}) {
		t.Errorf("%v, %v", ids, err)
	}
	for _, bad := range []string{"", "0", "7-3", "1-4294967295", "x", "1,"} {
		if _, err := parseJobs([]string{bad}); err == nil {
			t.Errorf("%q was read", bad)
		}
	}
}
