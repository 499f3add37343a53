package liveness

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// nodeFailAfter is the default of node_fail_after_s.
const nodeFailAfter = 5 * time.Minute

// ordinaryRig has confirmed witnesses, and a job without automatic recovery on node 1.
func ordinaryRig(t *testing.T, nodes int, settings *apiv1.Settings) (*rig, uint32) {
	r := newRig(t, nodes)
	r.configure(settings)
	r.pass(5 * time.Second)
	return r, r.startBatchJob(true, false, 1)
}

func (r *rig) configure(settings *apiv1.Settings) {
	configuration := proto.CloneOf(r.view().Configuration())
	configuration.Settings = settings
	r.apply(&logv1.Command{Op: &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: configuration}}})
}

func (r *rig) expectWaitForAPerson(job uint32) {
	r.t.Helper()
	r.expectCleanup(job, never)
	if status := r.view().Job(job).Status; !RunsOn(r.view().Attempt(job, 1), 1) || !slices.Equal(status.Intervention.GetNodes(), []uint32{1}) {
		r.t.Errorf("the job does not wait for a person: %v", status)
	}
}

func TestAnOrdinaryJobLeavesADeadNodeAfterFiveMinutes(t *testing.T) {
	for _, nodes := range []int{2, 5, 12} {
		for requeues, want := range map[bool]apiv1.JobState{true: apiv1.JobState_JOB_STATE_PENDING, false: apiv1.JobState_JOB_STATE_NODE_FAIL} {
			r := newRig(t, nodes)
			r.pass(5 * time.Second)
			job := r.startBatchJob(requeues, false, 1)
			r.cutOff(1)
			r.pass(nodeFailAfter - time.Second)
			if status := r.view().Job(job).Status; status.Completing || status.Intervention != nil {
				t.Errorf("%d nodes: a second early the job is %v", nodes, status)
			}
			r.expectCleanup(job, time.Second)
			if status := r.view().Job(job).Status; status.State != want || status.FailedNode != "n1" {
				t.Errorf("%d nodes: the job is %v, not %v with the failed node n1", nodes, status, want)
			}
			if revoked := r.agents[2].revoked; len(revoked) > 0 {
				t.Errorf("a witness was told to revoke %v", revoked)
			}
		}
	}
}

func TestAnAttemptKeepsTheFenceDelayOfItsPlacement(t *testing.T) {
	r, job := ordinaryRig(t, 4, &apiv1.Settings{NodeFailAfterS: 100})
	r.configure(&apiv1.Settings{NodeFailAfterS: 40})
	r.cutOff(1)
	r.expectCleanup(job, 100*time.Second)
}

func TestAFenceDelayCountsFromTheLastExtension(t *testing.T) {
	r, job := ordinaryRig(t, 12, nil)
	r.cutOff(1)
	for range 5 { // Its supervisors reach the witnesses, but its agent is gone.
		r.pass(4 * time.Minute)
		r.extend(1, r.witnessesOf(1)[:usualQuorum])
	}
	if !RunsOn(r.view().Attempt(job, 1), 1) {
		t.Fatal("the attempt was ended while its witnesses extended it")
	}
	r.expectCleanup(job, 2*time.Minute+nodeFailAfter-17*time.Second)
}

func TestANewLeaderWaitsOutTheWholeFenceDelay(t *testing.T) {
	r, job := ordinaryRig(t, 4, nil)
	r.cutOff(1)
	r.pass(4 * time.Minute)
	r.changeLeader()
	r.expectCleanup(job, nodeFailAfter)
}

func TestOrdinaryJobsLeaveAFailedRackAboveTheOutageLimit(t *testing.T) {
	r, job := ordinaryRig(t, 16, nil)
	for node := uint32(2); node <= 5; node++ { // Idle nodes would be lost after the pause, which ends the outage.
		r.startBatchJob(true, false, node)
	}
	r.cutOff(1, 2, 3, 4, 5)
	r.expectCleanup(job, nodeFailAfter)
	if !r.tracker.IsMassOutage() {
		t.Error("the loss was within the limit")
	}
}

func TestTimeProvesNothingAboutAnOrdinaryJob(t *testing.T) {
	t.Run("if the site wants proof", func(t *testing.T) {
		r, job := ordinaryRig(t, 4, &apiv1.Settings{NodeFailNeedsProof: true})
		r.cutOff(1)
		r.expectWaitForAPerson(job)
	})
	t.Run("on a node without witnesses", func(t *testing.T) {
		r, job := ordinaryRig(t, 1, nil)
		r.cutOff(1)
		r.expectWaitForAPerson(job)
	})
	t.Run("on a node that may be partitioned with a quorum of its witnesses", func(t *testing.T) {
		r, job := ordinaryRig(t, 20, nil)
		r.cutOff(1)
		r.cutOff(r.witnessesOf(1)[:usualQuorum]...)
		r.expectWaitForAPerson(job)
		if !slices.Equal(r.last.Unconfirmed, []string{"n1"}) {
			t.Errorf("the alarm names %v", r.last.Unconfirmed)
		}
	})
	t.Run("that has run under an older agent", func(t *testing.T) {
		r, job := ordinaryRig(t, 4, nil)
		for _, r.joinsAsOlder = range []bool{true, false} {
			r.join("n1", "boot")
			r.pass(5 * time.Second)
		}
		r.cutOff(1)
		r.expectWaitForAPerson(job)
	})
}

func TestARestartOfTheAgentKeepsTheFenceDelay(t *testing.T) {
	r, job := ordinaryRig(t, 4, nil)
	r.join("n1", "boot")
	r.pass(5 * time.Second)
	r.cutOff(1)
	r.expectCleanup(job, nodeFailAfter)
}
