package personal

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/host/startcheck"
)

func TestAStartWaitsForABusyNodeButNotForAHungOne(t *testing.T) {
	for name, c := range map[string]struct {
		needed         int
		delay, longest time.Duration
		srunSays       string
		isUsed         bool
	}{
		"a busy spare":    {needed: 1, delay: 40 * time.Second, longest: 41 * time.Second, isUsed: true},
		"a hung spare":    {needed: 1, delay: time.Hour, longest: 46 * time.Second},
		"busy and needed": {needed: 2, delay: 110 * time.Second, longest: 111 * time.Second, isUsed: true},
		"hung and needed": {needed: 2, delay: time.Hour, longest: 121 * time.Second},
		"killed":          {needed: 1, delay: time.Hour, longest: time.Second, srunSays: "srun: error: n2: task 1: Killed"},
		"dead":            {needed: 1, delay: time.Hour, longest: time.Second, srunSays: "srun: error: Node failure on n2"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &survey{step: &step{hasReported: map[string]bool{}}, results: startcheck.NewResults([]string{"n1", "n2"}), needed: c.needed}
			s.step.addReport(report{Node: "n1", Answer: &answer{}})
			s.step.readMessages(strings.NewReader(c.srunSays))
			defer time.AfterFunc(c.delay, func() { s.step.addReport(report{Node: "n2", Answer: &answer{}}) }).Stop()
			began := time.Now()
			_, err := s.collectAnswers(t.Context())
			if usable := s.results.Usable(); err != nil || slices.Contains(usable, "n2") != c.isUsed || time.Since(began) > c.longest {
				t.Errorf("%s: %v are usable after %v: %v", name, usable, time.Since(began), err)
			}
		})
	}
}
