package store

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// JobStatus.intervention is the one place that says why a job waits for a person. Mail, events, metrics and commands all read it.

const (
	interventionHeld        = apiv1.Intervention_KIND_HELD
	interventionTooFewNodes = apiv1.Intervention_KIND_TOO_FEW_NODES
	interventionFullStorage = apiv1.Intervention_KIND_FULL_STORAGE
)

// NoteHeldByMuster is for a status that has just been held, with the reason and the remedy in its sentence.
func (s *Store) NoteHeldByMuster(status *apiv1.JobStatus) {
	if s.State.Level() >= level.Interventions {
		status.Intervention = &apiv1.Intervention{Kind: interventionHeld, Message: status.Sentence, Time: s.Now()}
	}
}

// followIntervention keeps the intervention, and the review time that depends on it, in step with a changed status.
func (s *Store) followIntervention(status *apiv1.JobStatus) {
	if s.State.Level() < level.Interventions {
		return
	}
	if isRunning := status.State == records.JobRunning && !status.Completing; !isRunning && status.Intervention.GetKind() == records.InterventionNoProgress {
		status.Intervention = nil
	}
	followFullStorage(s.View(), status)
	lacksNodes := status.State == records.JobPending && status.Restarts > 0 && status.Reason == apiv1.WaitReason_WAIT_REASON_REQ_NODE_NOT_AVAIL
	isRetrying := status.Streak.GetPauses() > 0 && status.Held == 0 && status.EndTime == nil && !lacksNodes
	if status.Intervention.GetKind() == records.InterventionFailingStarts && !isRetrying {
		status.Intervention = nil
	}
	switch kind := status.Intervention.GetKind(); {
	case kind == interventionHeld && status.Held == 0, kind == interventionTooFewNodes && !lacksNodes,
		kind == records.InterventionStoppedGroups && (status.State != records.JobRunning || status.Completing):
		status.Intervention = nil
	case kind == interventionHeld:
		status.Sentence = status.Intervention.Message
		if status.Reason == apiv1.WaitReason_WAIT_REASON_JOB_HELD_USER {
			status.Reason = apiv1.WaitReason_WAIT_REASON_JOB_HELD_RECOVERY
		}
	case status.Intervention == nil && lacksNodes:
		message := "cannot restart: " + status.Sentence + "; repair or resume nodes (sinfo -R lists them)"
		if s.State.FaultyNodes().InRepair > 0 {
			message += ", unless their automatic repair brings them back"
		}
		status.Intervention = &apiv1.Intervention{Kind: interventionTooFewNodes, Message: message, Time: s.Now()}
	}
	followRemedies(s.View(), status)
}

// followFullStorage asks for a person while a job waits for space, which seldom comes by itself. It does so only after
// the cleanup, which may need a person for another reason.
func followFullStorage(v *state.View, status *apiv1.JobStatus) {
	waitsForSpace := records.IsShortage(status.StorageFault) && status.StorageFailures > 0 && status.Held == 0 && status.EndTime == nil
	switch {
	case !waitsForSpace && status.Intervention.GetKind() == interventionFullStorage:
		status.Intervention = nil
	case waitsForSpace && status.Intervention == nil && status.State == records.JobPending && !status.Completing:
		status.Intervention = &apiv1.Intervention{
			Kind: interventionFullStorage, Time: v.Now(),
			Message: "stopped because " + status.StorageFault.Message + "; free some space or raise the quota, and it restarts by itself",
		}
	}
}

// followRemedies keeps the review time in step with a changed status.
func followRemedies(v *state.View, status *apiv1.JobStatus) {
	hasSuspects := slices.ContainsFunc(status.AvoidedNodes, HasSuspicion)
	if hasSuspects && (status.Held != 0 || status.StorageFailures > 0) { // What ends such a wait may also be what cures the job.
		CloseSuspicions(status, HasSuspicion)
		hasSuspects = false
	}
	if status.Completing { // The next attempt is reviewed from its start.
		status.ReviewTime = nil
	}
	if hasSuspects || status.CheckpointTrial != nil || status.Intervention.GetKind() == records.InterventionFailingStarts {
		status.ReviewTime = cmp.Or(status.ReviewTime, v.Now())
	} else {
		status.ReviewTime = nil
	}
}

// HasSuspicion reports whether a job has yet to find out if an avoided node is at fault.
func HasSuspicion(n *apiv1.AvoidedNode) bool { return n.Suspicion != nil }

// CloseSuspicions leaves the nodes avoided, which costs other jobs nothing.
func CloseSuspicions(status *apiv1.JobStatus, which func(*apiv1.AvoidedNode) bool) {
	status.AvoidedNodes = slices.Clone(status.AvoidedNodes)
	for i, n := range status.AvoidedNodes {
		if which(n) {
			status.AvoidedNodes[i] = proto.CloneOf(n)
			status.AvoidedNodes[i].Suspicion = nil
		}
	}
}
