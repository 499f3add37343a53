package control

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
)

// awaitingReplacement returns a job that had all 16 GPUs of its account, lost a node and waits for one that a job of
// another account partly uses. The newer job of the same account would fit on the rest of that node.
func awaitingReplacement(r *rig) (restarting, blocker, newer uint32) {
	r.must(accountsOf(16))
	agents := r.tidy(3)
	restarting = r.submit(training(2, 0))
	r.eventually(time.Minute, "the job runs", r.running(restarting))
	small := func(account string) uint32 {
		s := spec(1)
		s.Account, s.TimeLimitS, s.Resources = account, 600, &apiv1.ResourceRequest{NodesMin: 1, GpusPerNode: 1, MemoryPerNodeMb: 1}
		return r.submit(s)
	}
	blocker = small("idle")
	r.eventually(time.Minute, "the job of the other account runs", r.running(blocker))
	newer = small("lab")
	agents[1].stop()
	r.eventually(2*time.Minute, "the job waits for a replacement", func() bool {
		return r.job(restarting).Status.State == apiv1.JobState_JOB_STATE_PENDING
	})
	time.Sleep(10 * time.Second)
	return restarting, blocker, newer
}

func cancelling(id uint32) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: []uint32{id}}}}
}

func TestANewerJobDoesNotTakeTheQuotaOfARestartingJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, &apiv1.Settings{EnforceAccounts: true}, Faults{})
		defer r.end()
		restarting, blocker, newer := awaitingReplacement(r)
		r.depose()
		r.lead()
		time.Sleep(10 * time.Second)
		if s := r.job(newer).Status; s.Reason != apiv1.WaitReason_WAIT_REASON_ASSOCIATION_LIMIT {
			t.Fatalf("the newer job: %v", s)
		}
		r.must(cancelling(blocker))
		r.eventually(time.Minute, "the job restarts", r.running(restarting))
	})
}

func TestARestartThatALoweredLimitBlocksNamesTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, &apiv1.Settings{EnforceAccounts: true}, Faults{})
		defer r.end()
		restarting, blocker, newer := awaitingReplacement(r)
		r.must(cancelling(newer))
		r.must(accountsOf(12))
		r.must(cancelling(blocker))
		time.Sleep(30 * time.Second)
		const want = "needs 16 GPUs; account lab may have 12 GPUs at a time; 0 GPUs in use; it keeps 1 node"
		if s := r.job(restarting).Status; s.Reason != apiv1.WaitReason_WAIT_REASON_ASSOCIATION_LIMIT || !strings.HasPrefix(s.Sentence, want) {
			t.Errorf("status %v", s)
		}
		question := &peerv1.AskPlanRequest_Explain{Explain: &apiv1.ExplainJobRequest{JobId: restarting}}
		why := r.ask(&peerv1.AskPlanRequest{Question: question}).GetExplain()
		if !strings.HasPrefix(why.Sentence, want) || why.Expected.GetStartTime() != nil {
			t.Errorf("explanation %v", why)
		}
		if slices.Contains(r.log.refused, "QUOTA_REACHED") {
			t.Errorf("refused proposals: %v", r.log.refused)
		}
		r.must(accountsOf(16))
		r.eventually(time.Second, "the job restarts", r.running(restarting))
	})
}

// The next attempt is placed while the quota still counts the last one, because the lost node has not confirmed cleanup.
func TestAJobThatFillsItsQuotaRestartsOnAFreeNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, &apiv1.Settings{EnforceAccounts: true}, Faults{})
		defer r.end()
		r.must(accountsOf(16))
		agents := r.tidy(3)
		id := r.submit(training(2, 0))
		r.eventually(time.Minute, "the job runs", r.running(id))
		agents[1].stop()
		r.eventually(time.Minute, "the next attempt is placed", func() bool { return r.job(id).Status.Attempt == 2 })
		if last := r.log.View().Attempt(id, 1); len(last.Unaccounted) == 0 {
			t.Errorf("it was placed only after the cleanup of %v", last)
		}
	})
}
