package notify

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

const jobRunning = apiv1.JobState_JOB_STATE_RUNNING

// This file turns changes of jobs and nodes into webhook events. It needs no check of the feature level: below
// level.Webhooks no webhook exists.

const (
	eventJobSubmitted    = "job.submitted"
	eventJobPlaced       = "job.placed"
	eventJobStarted      = "job.started"
	eventJobSuspended    = "job.suspended"
	eventJobResumed      = "job.resumed"
	eventJobCompleting   = "job.completing"
	eventJobEnded        = "job.ended"
	eventJobRequeued     = "job.requeued"
	eventJobRestarted    = "job.restarted"
	eventJobHeld         = "job.held"
	eventJobReleased     = "job.released"
	eventJobNodesChanged = "job.nodes_changed"
	eventJobStraggler    = "job.straggler"
	eventJobGPUsIdle     = "job.gpus_idle"
	eventJobArrayEnded   = "job.array_ended"
	eventJobBlocked      = "job.blocked"
	eventJobNeedsPerson  = "job.needs_intervention"
	eventJobGroupStopped = "job.group_stopped"
	eventJobQuiet        = "job.quiet"
	eventJobRecovered    = "job.recovered"
	eventJobEndedEarly   = "job.ended_early"
	eventNodeJoined      = "node.joined"
	eventNodeDown        = "node.down"
	eventNodeReleased    = "node.released"
	eventNodeDrained     = "node.drained"
	eventNodeResumed     = "node.resumed"
	eventNodeRemoved     = "node.removed"
	eventNodeNeedsPerson = "node.needs_intervention"
	// eventCheckpointVerified is frequent, so it goes only to the webhooks that select it.
	eventCheckpointVerified = "checkpoint.verified"
	// eventClusterNeedsPerson is about neither a job nor a node, so it too goes only to the webhooks that select it.
	eventClusterNeedsPerson = "cluster.needs_attention"
	// eventOverflow goes to a webhook whatever types it has selected.
	eventOverflow = "webhook.overflow"
)

// eventTypes are the types that a webhook can select.
var eventTypes = []string{
	eventJobSubmitted, eventJobPlaced, eventJobStarted, eventJobSuspended, eventJobResumed, eventJobCompleting, eventJobEnded,
	eventJobRequeued, eventJobRestarted, eventJobHeld, eventJobReleased,
	eventNodeJoined, eventNodeDown, eventNodeReleased, eventNodeDrained, eventNodeResumed, eventNodeRemoved,
}

// laterEventTypes can be selected from level 9 on.
var laterEventTypes = []string{eventJobNodesChanged, eventJobStraggler, eventJobGPUsIdle, eventJobArrayEnded, eventJobBlocked}

// checkEventTypes refuses a selector that covers no event type of a feature level.
func checkEventTypes(w *apiv1.Webhook, at uint32) *apiv1.ErrorDetail {
	known := eventTypes
	if at >= level.Suspects {
		known = slices.Concat(eventTypes, laterEventTypes)
	}
	if at >= level.Interventions {
		known = append(known, eventJobNeedsPerson, eventJobGroupStopped, eventNodeNeedsPerson)
	}
	if at >= level.WatchedSilences {
		known = append(known, eventJobQuiet)
	}
	if at >= level.Evaluations {
		known = append(known, eventCheckpointVerified)
	}
	if at >= level.Attention {
		known = append(known, attentionEvents...)
	}
	for _, selector := range w.EventTypes {
		if !slices.ContainsFunc(known, func(eventType string) bool { return selectsEvent(selector, eventType) }) {
			return txn.Refuse("WEBHOOK_INVALID", "event_types", "unknown event type: use job.*, node.*, %s", strings.Join(known, ", "))
		}
	}
	return nil
}

// maxEventText bounds each message and list in an event, so that the number of events bounds the bytes of a backlog.
const maxEventText = 2048

// Slurm's names for two states that JobState expresses by other fields.
const (
	stateCompleting = "COMPLETING"
	stateSuspended  = "SUSPENDED"
)

// selectsEvent reports whether a selector, which is a type or "KIND.*", covers an event type.
func selectsEvent(selector, eventType string) bool {
	if strings.HasSuffix(selector, ".*") {
		return strings.HasPrefix(eventType, strings.TrimSuffix(selector, "*"))
	}
	return selector == eventType
}

// subscribers returns the webhooks that want events of a type about a user's job, or about a node if owner is nil.
func subscribers(v *state.View, eventType string, owner *apiv1.JobOwner) []*logv1.WebhookRecord {
	var records []*logv1.WebhookRecord
	for record := range v.Webhooks() {
		if record.Owner != nil && (owner == nil || owner.Uid != record.Owner.Uid || !isAllowedForUsers(v, record.Webhook.Url)) {
			continue
		}
		selectors := record.Webhook.EventTypes
		isSelected := slices.ContainsFunc(selectors, func(selector string) bool { return selectsEvent(selector, eventType) })
		isDefault := len(selectors) == 0 && eventType != eventCheckpointVerified && eventType != eventClusterNeedsPerson
		if isSelected || isDefault {
			records = append(records, record)
		}
	}
	return records
}

// emitEvent gives an event to the webhooks that want it. The event is built only if there is one.
func emitEvent(tx txn.Tx, eventType string, owner *apiv1.JobOwner, describe func() *apiv1.WebhookEventData) {
	emitEventTo(tx, subscribers(tx.View(), eventType, owner), eventType, describe)
}

func emitEventTo(tx txn.Tx, records []*logv1.WebhookRecord, eventType string, describe func() *apiv1.WebhookEventData) {
	if len(records) == 0 {
		return
	}
	event := newEvent(tx, eventType, describe())
	for _, record := range records {
		enqueueEvent(tx, record, event)
	}
}

func newEvent(tx txn.Tx, eventType string, data *apiv1.WebhookEventData) *apiv1.WebhookEvent {
	data.Revision = tx.Revision
	return &apiv1.WebhookEvent{Type: eventType, Timestamp: tx.Now(), Data: data}
}

// JobChanged emits the events of one change of a job; old is nil for a submission.
func JobChanged(tx txn.Tx, old, job *apiv1.Job) {
	emit := func(eventType string) {
		emitEvent(tx, eventType, job.Owner, func() *apiv1.WebhookEventData { return &apiv1.WebhookEventData{Job: describeJob(tx.View(), old, job)} })
	}
	if old == nil {
		emit(eventJobSubmitted)
		return
	}
	noteMailEvents(tx, old, job)
	before, after := old.Status, job.Status
	if after.Restarts > before.Restarts {
		emitRestart(tx, old, job)
	}
	if eventType, changed := stateChangeEvent(before, after); changed {
		emit(eventType)
	}
	if after.NodeChange != nil && !proto.Equal(before.NodeChange, after.NodeChange) {
		emit(eventJobNodesChanged)
	}
	if hasNewStraggler(before.Observations, after.Observations) {
		emit(eventJobStraggler)
	}
	if after.Observations.GetGpusIdleSince() != nil && before.Observations.GetGpusIdleSince() == nil {
		emit(eventJobGPUsIdle)
	}
	switch {
	case state.Ended(after.State):
	case before.Held == 0 && after.Held != 0:
		emit(eventJobHeld)
	case before.Held != 0 && after.Held == 0:
		emit(eventJobReleased)
	}
	if tx.State.Level() < level.PipelineEvents {
		return
	}
	if hasNewIntervention(before, after) {
		emitWithMessage(tx, eventJobNeedsPerson, job, after.Intervention.Message)
	}
	if tx.State.Level() >= level.Attention {
		emitOutcome(tx, old, job)
	}
	if isBlocked(tx.View(), after) && !isBlocked(tx.View(), before) {
		emit(eventJobBlocked)
	}
	hasEnded := state.Ended(after.State) && !state.Ended(before.State)
	if hasEnded && after.ArrayJobId != 0 && tx.State.ArrayUse(after.ArrayJobId).Active == 0 {
		emitEvent(tx, eventJobArrayEnded, job.Owner, func() *apiv1.WebhookEventData { return &apiv1.WebhookEventData{Job: describeArray(tx.View(), job)} })
	}
}

func hasNewIntervention(before, after *apiv1.JobStatus) bool {
	return after.Intervention != nil && after.Intervention.Kind != before.Intervention.GetKind()
}

// GroupStopped emits the event of a replica group that is not restarted.
func GroupStopped(tx txn.Tx, job *apiv1.Job, group *apiv1.StoppedGroup) {
	emitWithMessage(tx, eventJobGroupStopped, job, fmt.Sprintf("group %d: %s", group.Index, group.Message))
}

// JobQuiet emits the event of a running job whose progress has stopped.
func JobQuiet(tx txn.Tx, job *apiv1.Job, message string) {
	emitWithMessage(tx, eventJobQuiet, job, message)
}

// CheckpointVerified emits the event of a job's new verified checkpoint.
func CheckpointVerified(tx txn.Tx, job *apiv1.Job, c *apiv1.Checkpoint) {
	emitEvent(tx, eventCheckpointVerified, job.Owner, func() *apiv1.WebhookEventData {
		described := describeJob(tx.View(), nil, job)
		described.Message = fmt.Sprintf("the checkpoint of step %d is verified", c.Step)
		if c.Step == 0 {
			described.Message = "a checkpoint of an unknown step is verified"
		}
		described.CheckpointPath, described.CheckpointStep = c.Path, new(c.Step)
		return &apiv1.WebhookEventData{Job: described}
	})
}

func emitWithMessage(tx txn.Tx, eventType string, job *apiv1.Job, message string) {
	emitEvent(tx, eventType, job.Owner, func() *apiv1.WebhookEventData {
		described := describeJob(tx.View(), nil, job)
		described.Message = ShortenText(message)
		return &apiv1.WebhookEventData{Job: described}
	})
}

func isBlocked(v *state.View, s *apiv1.JobStatus) bool {
	if v.Level() >= level.BlockedOnce { // A hold hides the reason.
		return s.State == apiv1.JobState_JOB_STATE_PENDING && records.HasFailedDependency(s)
	}
	return s.State == apiv1.JobState_JOB_STATE_PENDING && s.Reason == apiv1.WaitReason_WAIT_REASON_DEPENDENCY_NEVER_SATISFIED
}

// describeArray describes an array that has ended by its failed element with the lowest index, as WaitJob does, or else by its last.
func describeArray(v *state.View, last *apiv1.Job) *apiv1.WebhookJob {
	decisive := last
	hasFailed := func(job *apiv1.Job) bool { return job.Status.State != apiv1.JobState_JOB_STATE_COMPLETED }
	for element := range v.ArrayRecords(last.Status.ArrayJobId, false) {
		if hasFailed(element) && (!hasFailed(decisive) || state.Elements(element).First() < state.Elements(decisive).First()) {
			decisive = element
		}
	}
	described := describeJob(v, nil, decisive)
	described.Id, described.ArrayIndexes = last.Status.ArrayJobId, omitLongList(last.Spec.Array)
	return described
}

func hasNewStraggler(before, after *apiv1.Observations) bool {
	return slices.ContainsFunc(after.GetStragglers(), func(s *apiv1.Straggler) bool {
		return !slices.ContainsFunc(before.GetStragglers(), func(old *apiv1.Straggler) bool { return old.Node == s.Node })
	})
}

// stateChangeEvent returns the event type for a job's new state, if its state has changed.
func stateChangeEvent(before, after *apiv1.JobStatus) (eventType string, changed bool) {
	from, to := slurmStateName(before), slurmStateName(after)
	switch {
	case from == to:
		return "", false
	case state.Ended(after.State):
		return eventJobEnded, true
	case to == stateCompleting:
		return eventJobCompleting, true
	case to == stateSuspended:
		return eventJobSuspended, true
	case after.State == apiv1.JobState_JOB_STATE_PENDING:
		return eventJobRequeued, true
	case after.State == apiv1.JobState_JOB_STATE_CONFIGURING:
		return eventJobPlaced, true
	case from == stateSuspended:
		return eventJobResumed, true
	}
	return eventJobStarted, true
}

func slurmStateName(s *apiv1.JobStatus) string {
	switch {
	case s.Completing && !state.Ended(s.State):
		return stateCompleting
	case s.State == jobRunning && suspension.Holds(s.Suspension):
		return stateSuspended
	}
	return strings.TrimPrefix(apiv1.JobState_name[int32(s.State)], "JOB_STATE_")
}

func describeJob(v *state.View, old, job *apiv1.Job) *apiv1.WebhookJob {
	s := job.Status
	described := &apiv1.WebhookJob{
		Id: job.Id, Name: job.Spec.Name, User: job.Owner.User, Uid: job.Owner.Uid, Account: job.Spec.Account, Partition: s.Partition,
		State: slurmStateName(s), Attempt: s.Attempt, Restarts: s.Restarts, NodeList: omitLongList(s.NodeList),
		ArrayJobId: s.ArrayJobId, ArrayIndexes: omitLongList(s.ArrayIndexes), Message: ShortenText(s.Sentence),
		Observations: s.Observations, IdempotencyKey: s.IdempotencyKey, Interruptions: s.Interruptions,
	}
	if v.Level() >= level.PipelineEvents {
		described.Comment = job.Spec.Comment
	}
	if change := s.NodeChange; change != nil {
		described.NodeChange = proto.CloneOf(change)
		described.NodeChange.Node, described.NodeChange.Message = omitLongList(change.Node), ShortenText(change.Message)
	}
	if old != nil {
		described.PreviousState = slurmStateName(old.Status)
	}
	if state.Ended(s.State) {
		described.ExitCode, described.ExitSignal = proto.Uint32(s.ExitCode), s.ExitSignal
	}
	return described
}

// NodeChanged emits the events of one change of a node; old is nil for a new node.
func NodeChanged(tx txn.Tx, old, n *apiv1.Node) {
	emit := func(eventType string) {
		emitEvent(tx, eventType, nil, func() *apiv1.WebhookEventData { return &apiv1.WebhookEventData{Node: describeNode(n)} })
	}
	wasUp := old.GetState() == apiv1.NodeState_NODE_STATE_UP
	switch {
	case state.Removed(n):
		emit(eventNodeRemoved)
		return
	case n.State == apiv1.NodeState_NODE_STATE_UP && (!wasUp || n.Epoch != old.Epoch):
		emit(eventNodeJoined)
	case state.SwitchedOff(n):
		if old != nil && !state.SwitchedOff(old) {
			emit(eventNodeReleased)
		}
	case n.State == apiv1.NodeState_NODE_STATE_DOWN && wasUp:
		emit(eventNodeDown)
	}
	switch {
	case n.Drain && !old.GetDrain():
		emit(eventNodeDrained)
	case !n.Drain && old.GetDrain():
		emit(eventNodeResumed)
	}
	if phase := n.Repair.GetState(); phase == apiv1.NodeRepair_STATE_NEEDS_PERSON && phase != old.GetRepair().GetState() {
		emit(eventNodeNeedsPerson)
	}
}

func describeNode(n *apiv1.Node) *apiv1.WebhookNode {
	stateName := strings.TrimPrefix(apiv1.NodeState_name[int32(n.State)], "NODE_STATE_")
	if state.Removed(n) {
		stateName = "REMOVED"
	}
	return &apiv1.WebhookNode{Name: n.Spec.Name, State: stateName, Drain: n.Drain, Message: ShortenText(n.Reason)}
}

// omitLongList leaves a long list out whole, because a part of it would look complete.
func omitLongList(list string) string {
	if len(list) > maxEventText {
		return ""
	}
	return list
}

// ShortenText cuts a stored message to a bounded length.
func ShortenText(text string) string {
	if len(text) <= maxEventText {
		return text
	}
	return strings.ToValidUTF8(text[:maxEventText], "")
}
