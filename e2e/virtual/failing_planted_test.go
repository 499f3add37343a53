//go:build planted

package virtual

import (
	"strings"
	"testing"
)

func TestPlantedBugsOfSuspicionsAreNoticed(t *testing.T) {
	for comment, job := range map[string]string{"planted-hasty-suspicion": "a typo on one node", "planted-lasting-suspicion": "an outage"} {
		t.Run(comment, func(t *testing.T) {
			t.Parallel()
			var err error
			for seed := uint64(1); seed <= plantedSeeds && err == nil; seed++ {
				err = failingDay(seed, bugs{comment: comment}, failingJobs[job]).run()
			}
			if err == nil || !strings.Contains(err.Error(), "G10") {
				t.Errorf("%d days noticed %v", plantedSeeds, err)
			}
		})
	}
}
