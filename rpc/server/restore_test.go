package server

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

func TestRetentionDeletesNothingOlderThanARestore(t *testing.T) {
	c := newCluster(t, 1)
	alice := c.user(1000, "alice")
	job := batch("a")
	job.Spec.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{"/data"}, Keep: 1}
	answer, err := alice.Jobs().SubmitJobs(t.Context(), &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{job}})
	if err != nil || answer.Results[0].Refusal != nil {
		t.Fatal(answer, err)
	}
	id := answer.Results[0].JobId
	fence := c.started(id, "n1")
	for step := uint64(1); step <= 4; step++ {
		if _, err := commit(t, alice, saved(id, fence, step, fmt.Sprint("/data/step-", step))); err != nil {
			t.Fatal(err)
		}
	}
	countPrunable := func() int {
		return len(Desired(c.members[0].View(), 1)[0].Retention.GetPrunable())
	}
	if countPrunable() == 0 {
		t.Fatal("retention removes nothing even without a restore")
	}

	const incarnation = 50_000
	now := timestamppb.Now()
	restore := &logv1.Restore{Incarnation: incarnation, Time: now, StateRevision: c.members[0].View().Revision(), LastJobId: id}
	c.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_Bootstrap{Bootstrap: &logv1.Bootstrap{
		Incarnation: incarnation, JobIdsAbove: 1000, Rollback: &logv1.Rollback{Time: now, Restore: restore}}}})
	if n := countPrunable(); n != 0 {
		t.Errorf("%d removals are ordered before the nodes have reported", n)
	}

	c.apply(memberPrincipal, &logv1.Command{DecidedInTerm: c.term, Op: &logv1.Command_SettleRestore{SettleRestore: &logv1.SettleRestore{
		Incarnation: incarnation, Step: &logv1.SettleRestore_Finish{Finish: &logv1.FinishRestore{}}}}})
	if n := countPrunable(); n != 0 {
		t.Errorf("%d removals of checkpoints that may have been pinned are ordered after the restore is settled", n)
	}
	if warning := c.members[0].View().Job(id).Status.RestoreWarningMessage; !strings.Contains(warning, "muster checkpoint prune") {
		t.Errorf("the job's warning is %q", warning)
	}

	for step := uint64(5); step <= 6; step++ {
		if _, err := commit(t, alice, saved(id, fence, step, fmt.Sprint("/data/step-", step))); err != nil {
			t.Fatal(err)
		}
	}
	if prunable := Desired(c.members[0].View(), 1)[0].Retention.GetPrunable(); len(prunable) != 1 || prunable[0].Step != 5 {
		t.Errorf("retention removes %v, want only step 5", prunable)
	}
}
