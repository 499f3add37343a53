package server

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/proto/adoption"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc"
)

// After a restore is settled, an agent keeps the work from before it that no order names, and reports it for adoption.

// maxLostJobsAsked bounds lostJobQuestions, at a few MB.
const maxLostJobsAsked = 100_000

// endsOfLateWork returns the orders that end the work in a Sync's inventory which can never be adopted.
func (h *hold) endsOfLateWork(view *fsm.View) []*nodev1.DesiredAttempt {
	if h.request.Inventory == nil || fsm.LastRestore(view).GetSettleTime() == nil {
		return nil
	}
	orders := desired(view, h.request.Node, h.server.gangs)
	var ends []*nodev1.DesiredAttempt
	for _, live := range h.request.Inventory.Live {
		attempt := live.GetAttempt()
		isOrdered := slices.ContainsFunc(orders, func(order *nodev1.DesiredAttempt) bool {
			return order.Job.GetId() == attempt.GetJobId() && proto.Equal(order.Fence, attempt.GetFence())
		})
		if obstacle := lateWorkObstacle(view, live); obstacle != "" && !isOrdered && live.Job != nil {
			ends = append(ends, &nodev1.DesiredAttempt{
				Job: live.Job, Fence: attempt.GetFence(), Want: nodev1.WorkState_WORK_STATE_ENDED, KillGraceS: view.Settings().GetKillGraceS(),
				EndSentence: "The controllers' state was restored, and this job cannot be adopted: " + obstacle + ".",
			})
		}
	}
	return ends
}

func lateWorkObstacle(view *fsm.View, live *logv1.LiveAttempt) string {
	if obstacle := fsm.LateAdoptionObstacle(view, live.GetAttempt()); obstacle != "" {
		return obstacle
	}
	names, _ := notation.Expand(live.NodeList) // a malformed list names no node
	for _, name := range names {
		n := view.NodeByName(name)
		if n != nil && n.State != apiv1.NodeState_NODE_STATE_UP && !n.LostOnSilence && !pools.IsOff(n) {
			return "its node " + name + " is fenced"
		}
	}
	return ""
}

// confirmsEndOfLateWork reports whether a Sync may confirm an order of endsOfLateWork. The state knows no such order, so only a
// complete answer withdraws it.
func (h *hold) confirmsEndOfLateWork(view *fsm.View) bool {
	return slices.ContainsFunc(h.request.Reports, func(report *logv1.TaskReport) bool {
		return report.GetAttemptReaped() != nil && report.Fence.GetIncarnation() < fsm.LastRestore(view).GetIncarnation()
	})
}

// lostJobQuestions has when this controller was first asked about each job that a restore may have lost. The zero value is ready for use.
type lostJobQuestions struct {
	mu    sync.Mutex
	first map[uint32]time.Time
}

// isRecent notes a question, and reports whether the first one about the job came within adoptionGrace.
func (q *lostJobQuestions) isRecent(job uint32) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.first == nil || len(q.first) >= maxLostJobsAsked {
		q.first = map[uint32]time.Time{}
	}
	if q.first[job].IsZero() {
		q.first[job] = time.Now()
	}
	return time.Since(q.first[job]) < adoptionGrace
}

// isLostJob reports whether a job is missing and has an id that the last restore skipped.
func isLostJob(view *fsm.View, id uint32) bool {
	restore := fsm.LastRestore(view)
	return restore != nil && view.Job(id) == nil && id > restore.LastJobId && id < view.Rollback().NextJobId
}

// mayBeAdoptedLate reports whether a job may run though a settled restore has it missing or held. An srun on a late node finds the
// controllers at the same moment as its agent, and so asks before the node has reported.
func (s *Server) mayBeAdoptedLate(ctx context.Context, view *fsm.View, id uint32) bool {
	if isLostJob(view, id) {
		return s.lostJobQuestions.isRecent(id) || len(fsm.NodesAwaitingAdoption(view)) > 0
	}
	if view.Job(id).GetStatus().GetRestoreHold() == apiv1.RestoreHold_RESTORE_HOLD_UNSPECIFIED {
		return false
	}
	host := rpc.PrincipalOf(ctx).GetVouchedBy()
	n := view.NodeByName(host)
	if n != nil && n.Number <= fsm.LastRestore(view).GetLastNodeNumber() && n.Power == nil {
		return adoption.Find(n) != nil
	}
	mayBeLateNode := host != "" && (n != nil || fsm.HostRecord(view, host) == nil)
	return mayBeLateNode && (adoption.Find(n) != nil || s.lostJobQuestions.isRecent(id))
}

// repeatLostEnrolment registers a pool's machine whose enrolment a restore has lost, and returns a view that has it.
func (s *Server) repeatLostEnrolment(ctx context.Context, credential rpc.Credential) (*fsm.View, error) {
	host := &apiv1.Host{
		Name: credential.Name, Role: apiv1.HostRole_HOST_ROLE_NODE, AgentKey: credential.Key,
		JoinTime: timestamppb.New(pki.IssueTime(credential.NotBefore)),
	}
	return s.commitHostCommand(ctx, &logv1.Command{
		Principal: &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER, Name: s.self.GetName()},
		Op:        &logv1.Command_RegisterHost{RegisterHost: &logv1.RegisterHost{Host: host}},
	})
}

// hasLostRotationKey reports whether a rotation from before the last restore distributes a CA whose key no controller holds.
func hasLostRotationKey(view *fsm.View) bool {
	rotation := fsm.Rotation(view)
	isRestored := fsm.LastRestore(view).GetTime().AsTime().After(rotation.PhaseTime.AsTime())
	if rotation.Phase != apiv1.RotationPhase_ROTATION_PHASE_DISTRIBUTING || !isRestored {
		return false
	}
	return !slices.ContainsFunc(fsm.DaemonCertificates(view), func(daemon *apiv1.HostCertificate) bool {
		return slices.Contains(daemon.KeyPins, fsm.NewCAPin(rotation))
	})
}
