package jobchange

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-hpc/muster/fsm/parts/updates"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// verifyTimeout keeps the request within the time for which a client waits.
const verifyTimeout = 4 * time.Second

// CheckpointVerifier calls agents. *client.Peers is one.
type CheckpointVerifier interface {
	VerifyCheckpoint(ctx context.Context, address string, c *apiv1.Checkpoint) (*nodev1.VerifyCheckpointResponse, error)
}

// verifyRollback refuses to stop a running job for a checkpoint whose files are gone or damaged. If the job's first node
// gives no answer, the request goes ahead: the files are verified again before the start, and the job is held if they fail.
func (s *Service) verifyRollback(ctx context.Context, change updates.JobChange) *apiv1.ErrorDetail {
	job, target := change.Job, change.RollbackTarget()
	attempt := change.View.Attempt(job.Id, job.Status.Attempt)
	if s.verifier == nil || target == nil || attempt.GetState() != apiv1.AttemptState_ATTEMPT_STATE_RUNNING {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	first := change.View.Node(attempt.Placement.Groups[0].Nodes[0])
	answer, err := s.verifier.VerifyCheckpoint(ctx, first.GetSpec().GetAgentAddress(), target)
	if err != nil || answer.FaultMessage == "" {
		return nil
	}
	return &apiv1.ErrorDetail{
		Reason: "CHECKPOINT_UNKNOWN", Subject: fmt.Sprintf("job %d", job.Id),
		Sentence: fmt.Sprintf("job %d cannot resume from step %d, and keeps running: %s; "+
			"to find a step that it can, run: muster checkpoint verify %d", job.Id, target.Step, answer.FaultMessage, job.Id),
	}
}
