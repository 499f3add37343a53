package request

import (
	"context"
	"fmt"

	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// GiveBack ends an allocation with the exit code or the signal of what ran in it, and says so if it cannot. It works after an interrupt, too.
func GiveBack(ctx context.Context, s *session.Session, cluster session.Cluster, id uint32, code, signal int) {
	endAllocation(ctx, s, cluster, id, &apiv1.CancelJobsRequest{Complete: true, ExitCode: uint32(code), ExitSignal: uint32(signal)})
}

// Revoke cancels an allocation in which nothing has run. It may have been granted just now, and GiveBack would then complete it.
func Revoke(ctx context.Context, s *session.Session, cluster session.Cluster, id uint32) {
	endAllocation(ctx, s, cluster, id, &apiv1.CancelJobsRequest{})
}

func endAllocation(ctx context.Context, s *session.Session, cluster session.Cluster, id uint32, ask *apiv1.CancelJobsRequest) {
	ctx = context.WithoutCancel(ctx)
	ask.RequestId, ask.Filter = s.RequestID(), &apiv1.JobFilter{JobIds: []uint32{id}}
	answer, err := cluster.Jobs().CancelJobs(ctx, ask)
	if err != nil {
		s.Errorf("Unable to clean up job allocation %d: %s\nIt keeps its nodes until its time limit, or until you call: scancel %d", id, s.Sentence(err), id)
		return
	}
	for _, refusal := range answer.GetRefusals() {
		if refusal.GetReason() != "JOB_ENDED" {
			submit.ExplainDetail(s, fmt.Sprintf("Unable to clean up job allocation %d", id), refusal, nil)
		}
	}
}
