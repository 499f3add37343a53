package notify

import (
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/dropped"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// This file decides what a full queue loses. A final event or message tells of a state that nothing follows unless a person acts, so
// no later one makes up for its loss. It takes the place of the others.

var (
	finalEvents = []string{
		eventJobEnded, eventJobArrayEnded, eventJobEndedEarly, eventJobBlocked, eventJobNeedsPerson,
		eventNodeRemoved, eventNodeNeedsPerson, eventClusterNeedsPerson, eventOverflow,
	}
	finalMail = []apiv1.MailType{mailEnd, mailFail, mailInvalidDepend}
)

// lostMailS is how long lost mail is named after the last loss: as long as its alarm lasts.
const lostMailS = 3600

func keepsFinalFirst(v *state.View) bool { return v.Level() >= level.WholeResults }

func isFinalEvent(event *apiv1.WebhookEvent) bool { return slices.Contains(finalEvents, event.Type) }

// evictEvents makes space in a full backlog by dropping the newest events that are not final. The events behind them move up, so it
// frees a tenth at once. The caller stores the record.
func evictEvents(tx txn.Tx, record *logv1.WebhookRecord) {
	status, name, limit := record.Status, record.Webhook.Name, record.Webhook.MaxBacklog
	if status.Backlog < limit || record.HasOnlyFinal {
		return
	}
	mayBePosted := status.Delivered + state.WebhookWindow(record.Webhook)
	var kept []*apiv1.WebhookEvent
	for lastSequence(status) > mayBePosted && status.Backlog+uint32(len(kept)) > limit-limit/10 {
		last := lastSequence(status)
		if event := tx.State.WebhookEvent(name, last); isFinalEvent(event) {
			kept = append(kept, event)
		} else {
			dropEvent(tx, status, event)
		}
		tx.State.RemoveEntry(state.WebhookEventKey(name, last))
		status.Backlog--
	}
	record.HasOnlyFinal = lastSequence(status) == mayBePosted
	for _, event := range slices.Backward(kept) {
		appendEvent(tx, record, event)
	}
}

// dropEvent records a lost event in a status that may be changed.
func dropEvent(tx txn.Tx, status *apiv1.WebhookStatus, event *apiv1.WebhookEvent) {
	status.Dropped++
	status.UnreportedDrops++
	status.DropTime = tx.Now()
	if keepsFinalFirst(tx.View()) {
		status.UnreportedEvents = dropped.Add(status.UnreportedEvents, event.Type, event.Data.Job.GetId())
	}
}

// evictMail makes space in a full queue for a user's final message, if one that is not final is in its way. The caller stores the queue.
func evictMail(tx txn.Tx, queue *logv1.MailQueue, uid uint32) {
	isOwnFull := slices.ContainsFunc(queue.Backlogs, func(b *logv1.MailBacklog) bool { return b.Uid == uid && b.Messages >= MaxUserMail })
	for i, backlog := range queue.Backlogs {
		if backlog.HasOnlyFinal || isOwnFull && backlog.Uid != uid {
			continue
		}
		if entry := findEvictableMail(tx.View(), backlog.Uid); entry != nil {
			tx.State.RemoveEntry(entry.Key)
			countMail(queue, backlog.Uid, -1)
			dropMail(tx, queue, entry.GetMail().Type, entry.GetMail().Job)
			return
		}
		queue.Backlogs[i] = &logv1.MailBacklog{Uid: backlog.Uid, Messages: backlog.Messages, HasOnlyFinal: true}
	}
}

func findEvictableMail(v *state.View, uid uint32) *logv1.Entry {
	for entry := range v.UserMail(uid) {
		if !slices.Contains(finalMail, entry.GetMail().Type) {
			return entry
		}
	}
	return nil
}

func dropMail(tx txn.Tx, queue *logv1.MailQueue, t apiv1.MailType, job *apiv1.Job) {
	nameLostMail(tx, queue, t, job)
	queue.Dropped++
	queue.DropTime = tx.Now()
}

// nameLostMail is called before the time of the loss is recorded.
func nameLostMail(tx txn.Tx, queue *logv1.MailQueue, t apiv1.MailType, job *apiv1.Job) {
	if !keepsFinalFirst(tx.View()) {
		return
	}
	if lastLoss := max(queue.DropTime.GetSeconds(), queue.AbandonTime.GetSeconds()); tx.Now().Seconds-lastLoss > lostMailS {
		queue.Lost = nil
	}
	queue.Lost = dropped.Add(queue.Lost, strings.TrimPrefix(apiv1.MailType_name[int32(t)], "MAIL_TYPE_"), job.Id)
}
