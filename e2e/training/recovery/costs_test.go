package recovery

import (
	"regexp"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// TestWhatAFailureCosts measures the constants with which failures are simulated (sched/simulate.Measured, e2e/models/ettr): two trainings over three nodes each
// lose one, under the bounds that a cluster has if nobody sets any. One keeps its nodes, the other gives them back and queues again.
func TestWhatAFailureCosts(t *testing.T) {
	t.Parallel()
	if !cluster.Campaign() {
		t.Skip("it takes a minute and measures; MUSTER_CAMPAIGN=1 runs it")
	}
	c := cluster.Up(t, "--nodes", "8")
	var all []*training
	for name, action := range map[string]apiv1.RecoveryAction{"in-place": inPlace, "requeued": apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE_FRONT} {
		all = append(all, train(t, c, name, "", func(s *apiv1.JobSpec) {
			s.Resources = &apiv1.ResourceRequest{NodesMin: 3, Ntasks: 3, GpusPerNode: 8}
			s.AutomaticRecovery, s.Recovery = true, after(apiv1.FailureClass_FAILURE_CLASS_HARDWARE, action)
		}))
	}
	for _, r := range all {
		c.Eventually(cluster.Slack(60*time.Second), r.name+" has saved", func() bool { return len(r.saved()) >= 2 })
	}
	died := time.Now()
	for _, r := range all {
		c.Dev("kill", r.job().Shares[1].Node)
	}
	for _, r := range all {
		r.completes()
		first, second := r.attempt(1), r.attempt(2)
		if first.Failure != apiv1.FailureClass_FAILURE_CLASS_HARDWARE || second.StartTime == nil {
			t.Fatalf("%s: its first attempt ended by %v", r.name, first.Failure)
		}
		job := regexp.MustCompile(`first step after .*`).FindString(r.output())
		if job == "" {
			t.Errorf("%s does not say how long it loaded and saved:\n%s", r.name, r.output())
		}
		t.Logf("%s: ended %v after the failure, placed %v later, started %v after that; the job: %s", r.name, first.EndTime.AsTime().Sub(died).Round(time.Millisecond),
			second.PlaceTime.AsTime().Sub(first.EndTime.AsTime()).Round(time.Millisecond),
			second.StartTime.AsTime().Sub(second.PlaceTime.AsTime()).Round(time.Millisecond), job)
	}
}
