package server

import (
	"context"
	"fmt"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/proto/adoption"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/rpc"
)

const (
	// inventoryTimeout bounds passing an inventory to the leader. The Sync waits for that, and the agent repeats the inventory.
	inventoryTimeout = 500 * time.Millisecond
	// adoptionGrace is how long after the start of a restored controller any waiting job may turn out to be running.
	// An srun must not be told that its job waits while the job is being adopted.
	adoptionGrace = 15 * time.Second
)

// inventoryTaker is the leader's part in settling a restore. On a follower it returns Config.ErrNotLeading.
type inventoryTaker interface {
	ReportInventory(context.Context, *peerv1.ReportInventoryRequest) error
}

// ReportInventory takes in the inventory of a node that syncs with a follower.
func (s peerService) ReportInventory(ctx context.Context, request *peerv1.ReportInventoryRequest) (*peerv1.ReportInventoryResponse, error) {
	taker, ok := s.control.(inventoryTaker)
	if !ok || !s.replica.Leader().IsSelf {
		return nil, s.translate(replica.ErrNotLeader)
	}
	if err := known(request); err != nil { // parts of it go into the log
		return nil, err
	}
	if err := taker.ReportInventory(ctx, request); err != nil {
		return nil, s.translate(err)
	}
	return &peerv1.ReportInventoryResponse{}, nil
}

// passInventory gives the leader the inventory in a Sync.
func (s *Server) passInventory(ctx context.Context, view *fsm.View, sync *nodev1.SyncRequest) {
	restore := fsm.LastRestore(view)
	if restore == nil {
		return
	}
	request := &peerv1.ReportInventoryRequest{Node: sync.Node, Inventory: sync.Inventory}
	if sync.Position == nil && restore.SettleTime == nil {
		request.Inventory = inventoryOfOldAgent(restore, sync.Actual)
	}
	if request.Inventory == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, inventoryTimeout)
	defer cancel()
	err := s.onLeader(ctx, "the inventory of a node", func(error) bool { return false },
		func(ctx context.Context) error {
			_, err := peerService{s}.ReportInventory(ctx, request)
			return err
		},
		func(ctx context.Context, leader leaderClient) error {
			_, err := leader.ReportInventory(ctx, request)
			return err
		})
	if err != nil {
		s.log.Debug("could not pass a node's inventory to the leader", "node", rpc.PrincipalOf(ctx).Name, "error", err)
	}
}

// inventoryOfOldAgent stands in for an agent that sends none. It names what runs, and says nothing of the past.
func inventoryOfOldAgent(restore *logv1.Restore, actual []*nodev1.ActualAttempt) *logv1.Inventory {
	inventory := &logv1.Inventory{Incarnation: restore.Incarnation}
	for _, a := range actual {
		if a.State == nodev1.WorkState_WORK_STATE_RUNNING || a.State == nodev1.WorkState_WORK_STATE_ENDING {
			inventory.Live = append(inventory.Live, &logv1.LiveAttempt{Attempt: &logv1.PastAttempt{JobId: a.JobId, Fence: a.Fence}})
		}
	}
	return inventory
}

// The functions below tell a caller to ask again whose job or step may yet be adopted. A refusal would end an srun or a script.

// awaitLostJobs refuses for now a request that names a job which an open restore lacks.
func awaitLostJobs(view *fsm.View, ids ...uint32) error {
	if fsm.OpenRestore(view) == nil {
		return nil
	}
	for _, id := range ids {
		if isLostJob(view, id) {
			return notAdoptedYet(id)
		}
	}
	return nil
}

// awaitLostDependencies is awaitLostJobs for the dependencies of new jobs.
func awaitLostDependencies(view *fsm.View, jobs []*apiv1.JobSubmission) error {
	for _, job := range jobs {
		for _, dependency := range job.GetSpec().GetDependencies() {
			if err := awaitLostJobs(view, dependency.GetJobId()); err != nil {
				return err
			}
		}
	}
	return nil
}

// awaitUpdatedJobs is awaitLostJobs for an update. An update that names an attempt comes from within that attempt.
func (s *Server) awaitUpdatedJobs(ctx context.Context, request *apiv1.UpdateJobRequest) error {
	view := s.replica.View()
	if request.Attempt != 0 && len(request.JobIds) == 1 {
		return s.awaitAttemptAdoption(ctx, view, request.JobIds[0], request.Attempt)
	}
	return awaitLostJobs(view, request.JobIds...)
}

// awaitJobAdoption refuses for now a question about a job that nodes may run though the state says otherwise.
func (s *Server) awaitJobAdoption(ctx context.Context, view *fsm.View, id uint32) error {
	restore := fsm.LastRestore(view)
	if restore == nil {
		return nil
	}
	if restore.SettleTime != nil {
		if s.mayBeAdoptedLate(ctx, view, id) {
			return notAdoptedYet(id)
		}
		return nil
	}
	job := view.Job(id)
	isRestored := job != nil && job.Status.SubmitTime.AsTime().Before(restore.Time.AsTime())
	mayBeStale := isRestored && job.Status.State == apiv1.JobState_JOB_STATE_PENDING && time.Since(s.began) < adoptionGrace
	if isLostJob(view, id) || mayBeStale {
		return notAdoptedYet(id)
	}
	return nil
}

// awaitAttemptAdoption is awaitJobAdoption for a call from within an attempt.
func (s *Server) awaitAttemptAdoption(ctx context.Context, view *fsm.View, job, attempt uint32) error {
	if err := s.awaitJobAdoption(ctx, view, job); err != nil {
		return err
	}
	restore := fsm.LastRestore(view)
	if restore == nil || attempt == 0 || view.Attempt(job, attempt).GetStartTime() != nil {
		return nil
	}
	// The srun may be on a login host, and its job on nodes that have yet to be pointed to the controllers.
	isInDoubt := isLostJob(view, job) || view.Job(job).GetStatus().GetRestoreHold() != apiv1.RestoreHold_RESTORE_HOLD_UNSPECIFIED
	expectsLateNodes := isInDoubt && time.Since(restore.SettleTime.AsTime()) < adoption.Wait
	if expectsLateNodes || (restore.SettleTime == nil && view.Job(job) != nil) {
		return notAdoptedYet(job)
	}
	return nil
}

// awaitStepAdoption is awaitJobAdoption for a question about a step.
func (s *Server) awaitStepAdoption(ctx context.Context, view *fsm.View, request *apiv1.GetStepRequest) error {
	if err := s.awaitAttemptAdoption(ctx, view, request.JobId, request.Attempt); err != nil || fsm.OpenRestore(view) == nil {
		return err
	}
	runs := view.Job(request.JobId).GetStatus().GetState() == apiv1.JobState_JOB_STATE_RUNNING
	if runs && findStep(view, request.JobId, request.Attempt, request.StepId) == nil {
		return notAdoptedYet(request.JobId)
	}
	return nil
}

func notAdoptedYet(job uint32) error {
	return rpc.Refuse(connect.CodeUnavailable, rpc.ReasonBehind, fmt.Sprintf("job %d", job), fmt.Sprintf(
		"the state was restored, and nodes have yet to report what became of job %d; see `muster cluster status`", job))
}
