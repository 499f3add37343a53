package replica

import (
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestReportsWaitForThoseOfTheJobsOtherNodes(t *testing.T) {
	report := func(job uint32, ended *logv1.StepEnded) *logv1.Command {
		line := &logv1.TaskReport{JobId: job, Event: &logv1.TaskReport_StepEnded{StepEnded: ended}}
		return &logv1.Command{Op: &logv1.Command_ReportTasks{ReportTasks: &logv1.ReportTasks{Reports: []*logv1.TaskReport{line}}}}
	}
	end, failure := report(1, &logv1.StepEnded{}), report(1, &logv1.StepEnded{FirstFailure: &apiv1.FailedTask{}})
	for _, c := range []struct {
		name     string
		commands []*logv1.Command
		wait     time.Duration
	}{
		{"two of three", []*logv1.Command{end, end}, maxGatherWait},
		{"all three", []*logv1.Command{end, end, end}, 0},
		{"a failure", []*logv1.Command{failure}, 0},
		{"another job's report", []*logv1.Command{end, report(2, &logv1.StepEnded{})}, 0},
		{"another command", []*logv1.Command{end, {Op: &logv1.Command_Tick{}}}, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			q, began := newQueue(10, 1<<20), time.Now()
			q.outstanding = func(gathering) int { return 3 }
			for _, cmd := range c.commands {
				if err := q.put(&proposal{gathering: gatheringOf(cmd)}); err != nil {
					t.Fatal(err)
				}
			}
			var entry []*proposal
			for len(entry) == 0 {
				<-q.wake
				entry = q.beginEntry()
			}
			if waited := time.Since(began); len(entry) != len(c.commands) || waited != c.wait {
				t.Errorf("%s: an entry of %d commands after %v, want %d after %v", c.name, len(entry), waited, len(c.commands), c.wait)
			}
		})
	}
}
