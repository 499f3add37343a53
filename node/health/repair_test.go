package health

import (
	"strings"
	"testing"
	"testing/synctest"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestOnlyACheckThatOwesAVerdictIsRepeatedAfterARepair(t *testing.T) {
	for _, c := range []struct {
		name, script string
		at           apiv1.CheckTime
		runs         int
		fails        bool
	}{
		{"its daemon starts late", "[ $(wc -l <$0.runs) = 3 ] || kill -KILL $$", apiv1.CheckTime_CHECK_TIME_AFTER_REPAIR, 3, false},
		{"never a verdict", "kill -KILL $$", apiv1.CheckTime_CHECK_TIME_AFTER_REPAIR, 13, true},
		{"a finding", "exit 1", apiv1.CheckTime_CHECK_TIME_AFTER_REPAIR, 1, false},
		{"a periodic check", "kill -KILL $$", apiv1.CheckTime_CHECK_TIME_PERIODIC, 1, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := newPlace(t)
			checks, program := p.open(), p.program("check", "echo >>$0.runs; "+c.script)
			checks.settings.HealthChecks = []*apiv1.HealthCheck{{Name: "dcgm", Command: []string{program}, Times: []apiv1.CheckTime{c.at}}}
			err := checks.AfterRepair(t.Context())
			if runs := strings.Count(p.read("check.runs"), "\n"); runs != c.runs || (err != nil) != c.fails {
				t.Errorf("%s: %d runs, want %d; error: %v", c.name, runs, c.runs, err)
			}
		})
	}
}
