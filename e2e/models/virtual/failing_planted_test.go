//go:build planted

package virtual

import (
	"strings"
	"testing"
)

func TestPlantedBugOfSuspicionsIsNoticed(t *testing.T) {
	for name, submit := range failingJobs {
		err := failingDay(1, bugs{comment: "planted-hasty-suspicion"}, submit).run()
		if err == nil || !strings.Contains(err.Error(), "G10") {
			t.Errorf("a day with %s noticed %v", name, err)
		}
	}
}
